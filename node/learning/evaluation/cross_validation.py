"""K-fold cross-validation of a job on one member's data."""

import os
from pathlib import Path
from typing import Any

import numpy as np

from node.learning.backends import backend_for
from node.learning.backends.interface import LocalJob, Split
from node.learning.data.arrays import Floats
from node.learning.data.examples import read_rows
from node.learning.data.holdout import held_out_mask
from node.learning.data.persons import person_indices, with_persons
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import SECRET_SEEDS_VARIABLE
from node.ml.metrics import Evaluation
from node.ml.ports import LearnerError


def evaluate_fold(recipe_json: bytes, data: Path, rounds: int, fold: int, folds: int) -> Evaluation:
    """Train on all folds except `fold` (zero-based), and evaluate on that one. Raises `LearnerError`.

    Trees have their number of rounds in the recipe, and ignore `rounds`.
    """
    recipe = JobSpec.parse(recipe_json).recipe
    backend = backend_for(recipe)
    recipe, start = backend.with_start(recipe)
    # The task's owner gets the score. It wrote the recipe, which the data's owner does not review.
    recipe = recipe.model_copy(update={"reproducible": not os.environ.get(SECRET_SEEDS_VARIABLE)})
    rows = read_rows(recipe, data, labelled=True)
    # Examples with tensor targets, or without any, form one stratum.
    strata = np.zeros(rows.count) if rows.labels is None else rows.labels
    if isinstance(recipe.label, Survival):
        strata = np.copysign(1.0, strata)
    if (persons := person_indices(rows := with_persons(recipe, rows, data))) is None:
        row_folds = _folds(strata, folds, is_number=isinstance(recipe.label, Numeric))
    else:
        row_folds = _folds(np.zeros(persons.max() + 1), folds, is_number=True)[persons]
    train_rows, test_rows = (
        rows.part(np.flatnonzero(mask).tolist()) for mask in (row_folds != fold, row_folds == fold)
    )
    if not train_rows.count or not test_rows.count:
        raise LearnerError(f"Too few rows ({rows.count}) for {folds} folds. Use fewer folds.")
    split: Split = (train_rows, None)
    if backend.stops_early:
        # As in a job, the validation rows decide when to stop. They come from the training folds.
        is_held_out = held_out_mask(recipe, rows, data, b"")[row_folds != fold]
        fitting, held_out = (train_rows.part(np.flatnonzero(mask)) for mask in (~is_held_out, is_held_out))
        if fitting.count and held_out.count:
            split = (fitting, held_out)
    model = backend.fit_local(LocalJob(recipe, start, [split], backend.own_rounds(recipe) or rounds, is_protected=True))
    return backend.score(model, test_rows, is_shared=True)[0]


def _folds(labels: Floats, folds: int, *, is_number: bool) -> np.ndarray[Any, np.dtype[np.int64]]:
    """Assign each row to a fold, using a fixed shuffle. Folds are stratified unless the label is numeric."""
    order = np.random.default_rng(0).permutation(len(labels))
    if not is_number:
        order = order[np.argsort(labels[order], kind="stable")]
    assignment = np.empty(len(labels), np.int64)
    assignment[order] = np.arange(len(labels)) % folds
    return assignment
