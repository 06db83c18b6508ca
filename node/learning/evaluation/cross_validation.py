"""K-fold cross-validation of a job on one member's data."""

import os
from pathlib import Path
from typing import Any

import numpy as np

from node.base.types import OrgId
from node.learning.data.examples import read_rows
from node.learning.data.features import statistics_of, training_data
from node.learning.data.holdout import held_out_mask
from node.learning.data.persons import person_indices, with_persons
from node.learning.data.rows import Floats
from node.learning.evaluation.baseline import train_rounds
from node.learning.evaluation.tree_baseline import train_trees
from node.learning.evaluation.validation import evaluate_rows
from node.learning.program.seeding import needs_secret_seeds
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import SECRET_SEEDS_VARIABLE
from node.learning.spec.statistics import combine
from node.learning.spec.trees import Trees
from node.learning.training.initial_model import prepare_from
from node.learning.training.start_model import with_start_file
from node.ml.metrics import Evaluation
from node.ml.ports import LearnerError


def evaluate_fold(recipe_json: bytes, data: Path, rounds: int, fold: int, folds: int) -> Evaluation:
    """Train on all folds except `fold` (zero-based), and evaluate on that one. Raises `LearnerError`.

    Trees have their number of rounds in the recipe, and ignore `rounds`.
    """
    recipe, start = with_start_file(JobSpec.parse(recipe_json).recipe)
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
    if isinstance(recipe.model, Trees):
        # As in a job, the validation rows decide when to stop. They come from the training folds.
        is_held_out = held_out_mask(recipe, rows, data, b"")[row_folds != fold]
        fitting, held_out = (train_rows.part(np.flatnonzero(mask)) for mask in (~is_held_out, is_held_out))
        split = (fitting, held_out) if fitting.count and held_out.count else (train_rows, None)
        preprocessing, forest = train_trees(recipe, [split], recipe.model.n_estimators)
        return evaluate_rows(preprocessing, encode_forest(forest), test_rows)
    scaling = combine(recipe, {OrgId("alone"): statistics_of(recipe, train_rows)}, withheld=False)
    preprocessing, parameters = prepare_from(recipe, scaling, start)
    features, labels, weights = training_data(preprocessing, train_rows)
    *_, parameters = train_rounds(
        preprocessing,
        parameters,
        features,
        labels,
        rounds,
        weights,
        persons=person_indices(train_rows),
        secret_seeds=True,
    )
    return evaluate_rows(preprocessing, parameters, test_rows, secret_seeds=needs_secret_seeds(recipe))


def _folds(labels: Floats, folds: int, *, is_number: bool) -> np.ndarray[Any, np.dtype[np.int64]]:
    """Assign each row to a fold, using a fixed shuffle. Folds are stratified unless the label is numeric."""
    order = np.random.default_rng(0).permutation(len(labels))
    if not is_number:
        order = order[np.argsort(labels[order], kind="stable")]
    assignment = np.empty(len(labels), np.int64)
    assignment[order] = np.arange(len(labels)) % folds
    return assignment
