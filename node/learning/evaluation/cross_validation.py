"""Trains a job on some folds of one owner's rows, and judges the model on the fold that is left out."""

from pathlib import Path
from typing import Any

import numpy as np

from node.base.metrics import Evaluation
from node.base.ports import LearnerError
from node.base.types import OrgId
from node.learning.data.examples import read_rows
from node.learning.data.features import statistics_of, to_train_on
from node.learning.data.table import Floats
from node.learning.evaluation.baseline import train_rounds
from node.learning.evaluation.predict import evaluate_rows
from node.learning.spec.recipe import Numeric, parse_recipe
from node.learning.spec.statistics import combine
from node.learning.training.start_model import begun, prepare_from


def evaluate_fold(recipe: bytes, data: Path, rounds: int, fold: int, folds: int) -> Evaluation:
    """How good a model of `rounds` training rounds is on this fold, counted from 0. Raises `LearnerError`."""
    declared, start = begun(parse_recipe(recipe))
    rows = read_rows(declared, data, labelled=True)
    assert rows.labels is not None, "labelled rows have labels"
    of_row = _folds(rows.labels, folds, is_number=isinstance(declared.label, Numeric))
    kept, held = (rows.part(np.flatnonzero(chosen).tolist()) for chosen in (of_row != fold, of_row == fold))
    if not kept.count or not held.count:
        raise LearnerError(f"{rows.count} rows are too few for {folds} folds.")
    scaling = combine(declared, {OrgId("alone"): statistics_of(declared, kept)}, withheld=False)
    plan, parameters = prepare_from(declared, scaling, start)
    features, labels, weights = to_train_on(plan, kept)
    *_, parameters = train_rounds(plan, parameters, features, labels, rounds, weights)
    return evaluate_rows(plan, parameters, [held])


def _folds(labels: Floats, folds: int, *, is_number: bool) -> np.ndarray[Any, np.dtype[np.int64]]:
    """Each row's fold: by chance, but always the same; of classes, each fold gets an equal share of each."""
    order = np.random.default_rng(0).permutation(len(labels))
    if not is_number:
        order = order[np.argsort(labels[order], kind="stable")]
    found = np.empty(len(labels), np.int64)
    found[order] = np.arange(len(labels)) % folds
    return found
