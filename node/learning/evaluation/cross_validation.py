"""K-fold cross-validation of a job on one member's data."""

import json
import os
from pathlib import Path

import numpy as np

from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.learning.backends import backend_for
from node.learning.backends.interface import LocalJob, Split
from node.learning.data.examples import read_rows
from node.learning.data.holdout import Splitter, with_validation
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import SECRET_SEEDS_VARIABLE
from node.learning.spec.split_rule import FOLLOWS_SPLIT, ByRow


def evaluate_fold(recipe_json: bytes, data: Path, rounds: int, fold: int, folds: int) -> Evaluation:
    """Train and evaluate a model on one of the folds, which count from 0. Raises `LearnerError`.

    Trees have their number of rounds in the recipe, and ignore `rounds`. The JSON may also have `FOLLOWS_SPLIT`.
    """
    fields = json.loads(recipe_json)
    follows_split = fields.pop(FOLLOWS_SPLIT, False)
    recipe = JobSpec.parse(json.dumps(fields).encode()).recipe
    backend = backend_for(recipe)
    recipe, start = backend.with_start(recipe)
    # The task's owner gets the score. It wrote the recipe, which the data's owner does not review.
    recipe = recipe.model_copy(update={"reproducible": not os.environ.get(SECRET_SEEDS_VARIABLE)})
    splitter = Splitter(recipe, read_rows(recipe, data, labelled=True), data)
    rows = splitter.rows
    follows_split = follows_split or bool(recipe.series_fields or recipe.privacy_unit)
    is_random = not follows_split or (isinstance(splitter.rule, ByRow) and splitter.groups is None)
    too_few = f"Too few rows ({rows.count}) for {folds} folds. Use fewer folds."
    if not is_random and folds > rows.count:
        raise LearnerError(too_few)
    is_training, is_test = splitter.random_fold(fold, folds) if is_random else splitter.fold(fold, folds)
    if not is_training.any() or not is_test.any():
        if is_random:
            raise LearnerError(too_few)
        if not fold:
            raise LearnerError("Cross-validation needs at least two folds, and at least two groups or times.")
        # Each group or period was tested in another fold.
        return Evaluation(None, None, 0, 0)
    split: Split = (rows.part(np.flatnonzero(is_training)), None)
    if backend.stops_early and recipe.held_out:
        # As in a job, the validation rows decide when to stop. They come from the training folds.
        is_tuning = is_training & splitter.held_out() if is_random else splitter.tuning(is_training)
        split = with_validation(rows, is_training, is_tuning)
    model = backend.fit_local(LocalJob(recipe, start, [split], backend.own_rounds(recipe) or rounds, is_protected=True))
    return backend.score(model, rows.part(np.flatnonzero(is_test)), is_shared=True)[0]
