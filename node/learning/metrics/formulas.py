"""Classification and regression metrics."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError

Floats = np.ndarray[Any, np.dtype[np.float64]]
Mask = np.ndarray[Any, np.dtype[np.bool_]]

BINS = 10
"""Number of probability bins for the calibration error."""
PROBABILITY_MIN = 1e-7
"""Probabilities are clipped to this minimum to keep the log loss finite."""


def evaluate(labels: Sequence[int] | Floats, probabilities: Sequence[float] | Floats) -> Evaluation:
    """Compute binary classification metrics. Raises `LearnerError` for invalid labels or probabilities.

    ROC AUC uses the rank-sum formula (R - p(p + 1)/2) / (p n), where R is the sum of the positives' ranks and ties get
    their mean rank (Mann and Whitney 1947; Hanley and McNeil 1982).
    """
    targets = np.asarray(labels, np.float64)
    scores = np.asarray(probabilities, np.float64)
    if targets.shape != scores.shape or targets.ndim != 1:
        raise LearnerError(f"Expected one probability per label, got shapes {scores.shape} and {targets.shape}.")
    if not np.isin(targets, (0.0, 1.0)).all() or not np.isfinite(scores).all():
        raise LearnerError("Labels must be 0 or 1, and probabilities must be finite.")
    positives = int(targets.sum())
    negatives = targets.size - positives
    accuracy = float(np.mean((scores >= 0.5) == (targets == 1))) if targets.size else None
    auc = None
    if positives and negatives:
        _, inverse, counts = np.unique(scores, return_inverse=True, return_counts=True)
        ranks = (np.cumsum(counts) - (counts - 1) / 2)[inverse]
        rank_sum = float(ranks[targets == 1].sum())
        auc = (rank_sum - positives * (positives + 1) / 2) / (positives * negatives)
    if not targets.size:
        return Evaluation(auc, accuracy, positives, negatives)
    predicted = scores >= 0.5
    return Evaluation(
        auc,
        accuracy,
        positives,
        negatives,
        f1=_f1(targets == 1, predicted),
        log_loss=_log_loss(np.where(targets == 1, scores, 1 - scores)),
        calibration_error=_calibration_error(targets == 1, scores),
        fewest=min(count for count in (positives, negatives) if count),
    )


def evaluate_classes(labels: Floats, probabilities: Floats) -> Evaluation:
    """Compute multiclass metrics from class indices and probabilities of shape (rows, classes).

    AUC (one-vs-rest) and F1 are macro averages.
    """
    class_aucs = [
        evaluate((labels == index).astype(np.float64), probabilities[:, index]).auc
        for index in range(probabilities.shape[1])
    ]
    defined_aucs = [auc for auc in class_aucs if auc is not None]
    if not len(labels):
        return Evaluation(None, None, 0, None)
    predicted = probabilities.argmax(1)
    is_correct = predicted == labels
    classes, counts = np.unique(labels, return_counts=True)
    scores = [_f1(labels == index, predicted == index) for index in classes]
    return Evaluation(
        float(np.mean(defined_aucs)) if defined_aucs else None,
        float(np.mean(is_correct)),
        len(labels),
        None,
        f1=float(np.mean([score for score in scores if score is not None])),
        log_loss=_log_loss(probabilities[np.arange(len(labels)), labels.astype(np.int64)]),
        calibration_error=_calibration_error(is_correct, probabilities.max(1)),
        fewest=int(counts.min()),
    )


def evaluate_numbers(labels: Floats, predictions: Floats) -> Evaluation:
    """Compute regression metrics: R² and mean absolute error."""
    if not len(labels):
        return Evaluation(None, None, 0, None)
    total_squares = float(np.square(labels - labels.mean()).sum())
    r_squared = 1 - float(np.square(labels - predictions).sum()) / total_squares if total_squares else None
    return Evaluation(None, None, len(labels), None, r_squared, float(np.abs(labels - predictions).mean()))


def average_precision(labels: Floats, probabilities: Floats) -> float | None:
    """Return the mean precision at the positive rows' scores, without interpolation. None unless two classes occur.

    With two classes, the second is positive. With more, it is the one-vs-rest macro average over those that occur.
    """
    if len(present := np.unique(labels)) < 2:
        return None
    if probabilities.ndim == 1 or probabilities.shape[1] == 2:
        return _average_precision(labels == 1, probabilities if probabilities.ndim == 1 else probabilities[:, 1])
    return float(np.mean([_average_precision(labels == index, probabilities[:, int(index)]) for index in present]))


def root_mean_squared_error(labels: Floats, predictions: Floats) -> float | None:
    """Return the RMSE, or None without rows."""
    return float(np.sqrt(np.square(labels - predictions).mean())) if len(labels) else None


def probability_bins(probabilities: Floats) -> np.ndarray[Any, np.dtype[np.int64]]:
    """Return the bin of each probability in the calibration error."""
    return np.asarray(np.clip((probabilities * BINS).astype(np.int64), 0, BINS - 1))


def _average_precision(targets: Mask, scores: Floats) -> float:
    # Rows with equal scores pass a threshold together.
    _, ranks, rows = np.unique(-scores, return_inverse=True, return_counts=True)
    positives = np.bincount(ranks, targets)
    return float((positives * positives.cumsum() / rows.cumsum()).sum() / positives.sum())


def _f1(targets: Mask, predicted: Mask) -> float | None:
    """Return the F1 score, or None if there are no actual or predicted positives."""
    total = int(targets.sum()) + int(predicted.sum())
    return 2 * int((targets & predicted).sum()) / total if total else None


def _log_loss(true_class_probabilities: Floats) -> float:
    return float(-np.log(np.clip(true_class_probabilities, PROBABILITY_MIN, 1)).mean())


def _calibration_error(outcomes: Mask, probabilities: Floats) -> float:
    """Expected calibration error (Guo et al. 2017, equation 3)."""
    residuals = np.bincount(probability_bins(probabilities), outcomes - probabilities, BINS)
    return float(np.abs(residuals).sum() / len(probabilities))
