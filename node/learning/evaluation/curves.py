"""ROC curves and reliability diagrams of a classifier."""

import numpy as np

from node.learning.evaluation.reports import ROC_POINTS_MAX, CalibrationBin
from node.learning.metrics.formulas import BINS, Floats, Mask


def roc_points(labels: Floats, probabilities: Floats) -> tuple[tuple[float, float], ...]:
    """Return (false positive rate, true positive rate) points, or none unless two classes are present.

    With more than two classes, this is the vertical average of the one-vs-rest curves (Fawcett 2006, section 8.1).
    """
    if len(np.unique(labels)) < 2:
        return ()
    if (positive := _positive_probabilities(probabilities)) is not None:
        false_rates, true_rates = _roc(labels == 1, positive)
        # Thin the curve evenly along its length, which keeps both ends.
        lengths = false_rates + true_rates
        if len(lengths) > ROC_POINTS_MAX:
            kept = np.unique(np.searchsorted(lengths, np.linspace(0, 2, ROC_POINTS_MAX)))
            false_rates, true_rates = false_rates[kept], true_rates[kept]
        return tuple(zip(false_rates.tolist(), true_rates.tolist(), strict=True))
    grid = np.linspace(0, 1, ROC_POINTS_MAX - 1)
    curves = [np.interp(grid, *_roc(labels == index, probabilities[:, int(index)])) for index in np.unique(labels)]
    return (0.0, 0.0), *zip(grid.tolist(), np.clip(np.mean(curves, 0), 0, 1).tolist(), strict=True)


def calibration_bins(labels: Floats, probabilities: Floats) -> tuple[CalibrationBin, ...]:
    """Return the non-empty bins of a reliability diagram."""
    predicted, outcomes = _positive_probabilities(probabilities), labels == 1
    if predicted is None:
        predicted, outcomes = probabilities.max(1), probabilities.argmax(1) == labels
    bins = np.minimum((predicted * BINS).astype(np.int64), BINS - 1)
    masks = (bins == index for index in np.unique(bins))
    return tuple(
        CalibrationBin(float(predicted[mask].mean()), float(outcomes[mask].mean()), int(mask.sum())) for mask in masks
    )


def _positive_probabilities(probabilities: Floats) -> Floats | None:
    """The probabilities of label 1 or of the second class. None with more than two classes."""
    if probabilities.ndim == 1:
        return probabilities
    return probabilities[:, 1] if probabilities.shape[1] == 2 else None


def _roc(is_positive: Mask, scores: Floats) -> tuple[Floats, Floats]:
    """One point per distinct score, so that ties form a diagonal segment."""
    ranks = np.unique(-scores, return_inverse=True)[1]
    false, true = (np.r_[0, np.cumsum(np.bincount(ranks, mask))] for mask in (~is_positive, is_positive))
    return false / false[-1], true / true[-1]
