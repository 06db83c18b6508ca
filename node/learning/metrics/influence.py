"""Closed-form standard errors of a label's built-in metrics.

A row's influence is the derivative of a metric by the row's weight: the infinitesimal jackknife (Efron 1982, chapter
6). Each function returns one term per group of rows, and the squares of the terms add up to the metric's variance. The
terms of a mean of metrics, or of the difference between two models, are the mean or difference of their terms.
"""

import math
from typing import Any

import numpy as np

from node.base.ml.metrics import C_INDEX
from node.base.ml.selection import LOSS
from node.learning.data.arrays import Floats, Mask
from node.learning.data.rows import untransformed
from node.learning.data.survival import times_and_events
from node.learning.metrics.concordance import concordance_influence
from node.learning.metrics.formulas import BINS, PROBABILITY_MIN, probability_bins
from node.learning.metrics.labelled import LabelledOutputs
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.recipe import Recipe

Groups = np.ndarray[Any, np.dtype[np.intp]]
"""The index of each row's group."""


def error_terms(recipe: Recipe, outputs: LabelledOutputs, groups: Groups) -> dict[str, Floats]:
    """The terms of each metric that `LabelledOutputs` computes. They are NaN if the rows cannot give its variance."""
    labels, predictions = outputs.labels, outputs.predictions
    with np.errstate(all="ignore"):
        if isinstance(recipe.label, Survival):
            return {C_INDEX: _by_group(concordance_influence(*times_and_events(labels), predictions), groups)}
        if isinstance(recipe.label, Numeric):
            return _regression(untransformed(recipe.label, labels), predictions, groups)
        return classification_terms(labels, predictions, groups)


def classification_terms(labels: Floats, probabilities: np.ndarray, groups: Groups) -> dict[str, Floats]:
    """The terms for probabilities of class 1, or of shape (rows, classes)."""
    if probabilities.ndim == 1:
        predicted, classes = (probabilities >= 0.5).astype(np.intp), [1]
        outcomes, confidence = labels == 1, probabilities
        table = np.column_stack([1 - probabilities, probabilities])
    else:
        predicted, classes = probabilities.argmax(1), np.unique(labels).astype(np.intp).tolist()
        outcomes, confidence = predicted == labels, probabilities.max(1)
        table = probabilities
    positive = [1] if table.shape[1] == 2 else classes
    losses = -np.log(np.clip(table[np.arange(len(labels)), labels.astype(np.intp)], PROBABILITY_MIN, 1))
    bins, residuals = probability_bins(confidence), outcomes - confidence
    precisions = sum(_average_precision(labels == index, table[:, index]) for index in positive)
    f1 = sum(_f1(labels == index, predicted == index) for index in classes)
    return {
        "auc": np.mean([_auc(labels == index, table[:, index], groups) for index in classes], 0),
        "accuracy": _mean((predicted == labels).astype(np.float64), groups),
        "f1": _by_group(np.divide(f1, len(classes)), groups),
        **dict.fromkeys(("log_loss", LOSS), _mean(losses, groups)),
        "calibration_error": _mean(np.sign(np.bincount(bins, residuals, BINS))[bins] * residuals, groups),
        "average_precision": _by_group(np.divide(precisions, len(positive)), groups),
        "average_precision_first": _by_group(_average_precision(labels == 0, table[:, 0]), groups),
    }


def _regression(labels: Floats, predictions: Floats, groups: Groups) -> dict[str, Floats]:
    squares, spread = np.square(labels - predictions), np.square(labels - labels.mean())
    return {
        "r_squared": _by_group((spread * squares.sum() / spread.sum() - squares) / spread.sum(), groups),
        "mean_error": _mean(np.abs(labels - predictions), groups),
        **dict.fromkeys(("rmse", LOSS), _mean(squares, groups) / (2 * np.sqrt(squares.mean()) or 1)),
    }


def _auc(targets: Mask, scores: Floats, groups: Groups) -> Floats:
    """DeLong et al. (1988), extended to groups as in Obuchowski (1997)."""
    ranks = np.unique(scores, return_inverse=True)[1]
    positives, negatives = np.bincount(ranks, targets), np.bincount(ranks, ~targets)
    below = ((negatives.cumsum() - negatives / 2) / negatives.sum())[ranks]
    above = 1 - ((positives.cumsum() - positives / 2) / positives.sum())[ranks]
    size = int(groups.max()) + 1
    return _mean(below[targets], groups[targets], size) + _mean(above[~targets], groups[~targets], size)


def _average_precision(targets: Mask, scores: Floats) -> Floats:
    _, ranks, rows = np.unique(-scores, return_inverse=True, return_counts=True)
    positives = np.bincount(ranks, targets)
    precisions, weights = positives.cumsum() / rows.cumsum(), positives / rows.cumsum()
    # A row counts in the precision at its own score and at every lower one.
    gains, losses = (terms[::-1].cumsum()[::-1][ranks] for terms in (weights, weights * precisions))
    own = precisions[ranks] - (positives * precisions).sum() / positives.sum()
    influence: Floats = (targets * (own + gains) - losses) / positives.sum()
    return influence


def _f1(targets: Mask, predicted: Mask) -> Floats:
    hits, counts = 2.0 * (targets & predicted), targets.astype(np.float64) + predicted
    influence: Floats = (hits - counts * hits.sum() / counts.sum()) / counts.sum()
    return influence


def _mean(values: Floats, groups: Groups, size: int = 0) -> Floats:
    return _by_group((values - values.sum() / np.float64(len(values))) / len(values), groups, size)


def _by_group(influence: Floats, groups: Groups, size: int = 0) -> Floats:
    """Add up the rows of each of at least `size` groups, with Bessel's correction for the groups that have rows."""
    count = np.count_nonzero(np.bincount(groups))
    correction = math.sqrt(count / (count - 1)) if count > 1 else math.nan
    return np.bincount(groups, influence, size).astype(np.float64) * correction
