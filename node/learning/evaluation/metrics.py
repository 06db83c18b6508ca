"""How good a model's answers are: area under the ROC curve and accuracy, or errors of numbers."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from node.base.metrics import Evaluation
from node.base.ports import LearnerError

__all__ = ["Evaluation", "evaluate", "evaluate_classes", "evaluate_numbers"]

Floats = np.ndarray[Any, np.dtype[np.float64]]
Truths = np.ndarray[Any, np.dtype[np.bool_]]

BINS = 10
"""Of probability, for the calibration."""
PROBABILITY_MIN = 1e-7
"""A model that is wrong and sure of it would else have an infinite loss."""


def evaluate(labels: Sequence[int] | Floats, probabilities: Sequence[float] | Floats) -> Evaluation:
    """The figures for labels of 0 and 1 and as many finite probabilities. Raises `LearnerError` for anything else.

    The area by ranks, ties sharing their mean rank: (R - p(p + 1)/2) / (p n), R the sum of the positives' ranks
    (Mann and Whitney 1947; Hanley and McNeil 1982).
    """
    truth = np.asarray(labels, np.float64)
    scores = np.asarray(probabilities, np.float64)
    if truth.shape != scores.shape or truth.ndim != 1:
        raise LearnerError(f"There are {truth.size} labels for {scores.size} probabilities.")
    if not np.isin(truth, (0.0, 1.0)).all() or not np.isfinite(scores).all():
        raise LearnerError("Labels must be 0 or 1 and probabilities finite.")
    positives = int(truth.sum())
    negatives = truth.size - positives
    accuracy = float(np.mean((scores >= 0.5) == (truth == 1))) if truth.size else None
    auc = None
    if positives and negatives:
        _, places, counts = np.unique(scores, return_inverse=True, return_counts=True)
        ranks = (np.cumsum(counts) - (counts - 1) / 2)[places]
        rank_sum = float(ranks[truth == 1].sum())
        auc = (rank_sum - positives * (positives + 1) / 2) / (positives * negatives)
    if not truth.size:
        return Evaluation(auc, accuracy, positives, negatives)
    found = scores >= 0.5
    return Evaluation(
        auc,
        accuracy,
        positives,
        negatives,
        f1=_f1(truth == 1, found),
        log_loss=_log_loss(np.where(truth == 1, scores, 1 - scores)),
        calibration_error=_calibration_error(truth == 1, scores),
        fewest=min(count for count in (positives, negatives) if count),
    )


def evaluate_classes(labels: Floats, probabilities: Floats) -> Evaluation:
    """The figures for indexes of classes, and a row of probabilities for each, one for each class."""
    areas = [
        evaluate((labels == place).astype(np.float64), probabilities[:, place]).auc
        for place in range(probabilities.shape[1])
    ]
    known = [area for area in areas if area is not None]
    if not len(labels):
        return Evaluation(None, None, 0, None)
    likeliest = probabilities.argmax(1)
    is_right = likeliest == labels
    classes, counts = np.unique(labels, return_counts=True)
    scores = [_f1(labels == place, likeliest == place) for place in classes]
    return Evaluation(
        float(np.mean(known)) if known else None,
        float(np.mean(is_right)),
        len(labels),
        None,
        f1=float(np.mean([score for score in scores if score is not None])),
        log_loss=_log_loss(probabilities[np.arange(len(labels)), labels.astype(np.int64)]),
        calibration_error=_calibration_error(is_right, probabilities.max(1)),
        fewest=int(counts.min()),
    )


def evaluate_numbers(labels: Floats, answers: Floats) -> Evaluation:
    """The figures for numbers and what the model gave for them."""
    if not len(labels):
        return Evaluation(None, None, 0, None)
    spread = float(np.square(labels - labels.mean()).sum())
    explained = 1 - float(np.square(labels - answers).sum()) / spread if spread else None
    return Evaluation(None, None, len(labels), None, explained, float(np.abs(labels - answers).mean()))


def _f1(truth: Truths, found: Truths) -> float | None:
    """Undefined where nothing is true and nothing was found."""
    both = int(truth.sum()) + int(found.sum())
    return 2 * int((truth & found).sum()) / both if both else None


def _log_loss(of_the_truth: Floats) -> float:
    return float(-np.log(np.clip(of_the_truth, PROBABILITY_MIN, 1)).mean())


def _calibration_error(came_true: Truths, probabilities: Floats) -> float:
    """Expected calibration error (Guo and others 2017, equation 3): |share - mean probability|, weighted by rows."""
    bins = np.clip((probabilities * BINS).astype(np.int64), 0, BINS - 1)
    gaps = np.bincount(bins, came_true - probabilities, BINS)
    return float(np.abs(gaps).sum() / len(probabilities))
