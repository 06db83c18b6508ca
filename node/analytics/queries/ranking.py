"""A classifier's AUC, its standard error and its calibration, without any row's label leaving a site.

The sites first count their scores, without labels, on a fine grid that is scaled to the scores' mean and spread. That
gives every row its pooled rank, and the AUC follows from the sum of the positives' ranks (Mann and Whitney). Labels are
counted only in deciles of the scores.

The standard error is DeLong's: the variance of each row's placement among the other class. The exact placements would
need the labels on the fine grid, so they are interpolated within the deciles.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import Blocked, InconsistentSumsError, Rule
from node.analytics.queries.rules import is_small
from node.analytics.queries.survival import Counts, Floats
from node.analytics.spec.validation import LABEL, PREDICTION
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Steps, Sum, counts, flags, reals

FINE_BINS: Final = 8192
BIN_CHOICES: Final = (10, 7, 5, 4, 3, 2, 1)
"""The numbers of calibration bins to try, if each site's own cells must obey the cell rule."""
SIZES: Final = (
    Size(counts=FINE_BINS),
    Size(flags=len(BIN_CHOICES)),
    Size(counts=BIN_CHOICES[0], reals=2),
    Size(reals=BIN_CHOICES[0] + 5),
)
SUMS_MAX: Final = 5
TABLE_SCORES_MAX: Final = 64
"""A model with no more distinct scores than this is like a table, whose rare cells could single out a row."""
_PROBABILITY_MIN: Final = 1e-300
_SPREAD_MIN: Final = 1e-6
_BISECTIONS: Final = 24


@dataclass(frozen=True, slots=True)
class _Grid:
    """The fine bins. Half of them are within one `spread` of the `mean` logit, and the outer ones are unbounded."""

    mean: float
    spread: float

    def bins(self, frame: Frame) -> NDArray[np.intp]:
        scores = (_logits(frame) - self.mean) / self.spread
        return np.asarray(np.minimum((scores / (1 + np.abs(scores)) + 1) * (FINE_BINS // 2), FINE_BINS - 1), np.intp)


def rank_scores(rows: int, positives: int, k: int, *, own_cells: bool, is_guarded: bool) -> Steps[Result]:
    """The result for rows of both classes."""
    total, squares = yield from reals(2, lambda frame: [_logits(frame).sum(), np.square(_logits(frame)).sum()])
    mean = total / rows
    grid = _Grid(mean, max(math.sqrt(max(squares / rows - mean * mean, 0)), _SPREAD_MIN))
    fine = yield from counts(FINE_BINS, lambda frame: np.bincount(grid.bins(frame), minlength=FINE_BINS))
    if fine.sum() != rows:
        raise InconsistentSumsError
    if is_guarded and np.count_nonzero(fine) <= TABLE_SCORES_MAX and is_small(fine[fine < k].sum(), k):
        raise Blocked(
            Rule.CELL_SIZE,
            f"The model has only a few distinct scores, and its rare ones single out fewer than {k} rows. "
            "Train a model with more columns, or without the rare categories.",
        )

    choices = [_quantile_bins(fine, min(count, max(1, rows // (2 * k))), k) for count in BIN_CHOICES]
    coarse = choices[0]
    if own_cells:
        has_small_cell = yield from flags(
            len(choices), lambda frame: [is_small(_cells(frame, bins[grid.bins(frame)]), k).any() for bins in choices]
        )
        coarse = choices[has_small_cell.tolist().index(False)]
    ranks, size = np.cumsum(fine) - (fine - 1) / 2, int(coarse[-1]) + 1

    def count_positives(frame: Frame) -> tuple[Counts, list[float]]:
        bins = grid.bins(frame)[frame.numbers[LABEL] == 1]
        return np.bincount(coarse[bins], minlength=size), [ranks[bins].sum(), int((fine[bins] - 1).sum())]

    totals = yield Sum(Size(counts=size, reals=2), count_positives)
    cells = np.stack([np.bincount(coarse, fine).astype(np.int64) - totals.counts, totals.counts], axis=1)
    pairs = positives * (rows - positives)
    auc = (round(2 * totals.reals[0]) - positives * (positives + 1)) / (2 * pairs)
    if cells.min() < 0 or totals.counts.sum() != positives or not 0 <= auc <= 1:
        raise InconsistentSumsError
    tied_pairs_max = min(round(totals.reals[1]), int((fine * fine // 4).sum()))

    merged = _merge_small(cells, k)
    published = np.stack([np.bincount(merged, column) for column in cells.T], axis=1).astype(np.int64)

    def sum_errors(frame: Frame) -> list[float]:
        bins, labels, predictions = grid.bins(frame), frame.numbers[LABEL], frame.numbers[PREDICTION]
        of_negative, of_positive = _placements(fine, coarse, totals.counts, auc)
        placements = of_negative[bins[labels == 0]] - auc, of_positive[bins[labels == 1]] - auc
        return [
            np.square(predictions - labels).sum(),
            *(np.power(values, power).sum() for values in placements for power in (1, 2)),
            *np.bincount(merged[coarse[bins]], predictions, minlength=len(published)),
        ]

    sums = (yield from reals(5 + len(published), sum_errors)).tolist()
    variance = _variance_of_mean(rows - positives, *sums[1:3]) + _variance_of_mean(positives, *sums[3:5])
    return {
        "positives": positives,
        "auc": auc,
        "auc_std_error": math.sqrt(variance),
        "auc_error_max": tied_pairs_max / (2 * pairs),
        "brier": sums[0] / rows,
        "calibration": [
            {"rows": zeros + ones, "positives": ones, "predicted": predicted / (zeros + ones)}
            for (zeros, ones), predicted in zip(published.tolist(), sums[5:], strict=True)
        ],
    }


def _logits(frame: Frame) -> Floats:
    predictions = frame.numbers[PREDICTION]
    logits: Floats = np.log(np.maximum(predictions, _PROBABILITY_MIN) / np.maximum(1 - predictions, 2.0**-54))
    # Otherwise a few extreme scores would stretch the grid.
    return np.where(logits < -40, -40 - np.log1p(np.abs(logits + 40)), logits)


def _cells(frame: Frame, bins: Counts) -> Counts:
    return np.bincount(2 * bins + (frame.numbers[LABEL] == 1))


def _quantile_bins(fine: Counts, count: int, k: int) -> Counts:
    """For each fine bin, its index among up to `count` bins of about equal size, and of at least k rows."""
    rows = int(fine.sum())
    bins = np.minimum((2 * np.cumsum(fine) - fine) * count // (2 * rows), count - 1)
    return np.asarray(_merge_small(np.bincount(bins, fine)[:, None].astype(np.int64), k)[bins])


def _merge_small(cells: Counts, k: int) -> Counts:
    """For each row of `cells`, the index of its run of rows. Each run has some rows, and no small cell in its sum."""

    def is_valid(start: int, end: int) -> bool:
        run = cells[start:end].sum(0)
        return bool(run.any() and not is_small(run, k).any())

    starts = [0]
    for end in range(1, len(cells)):
        if is_valid(starts[-1], end):
            starts.append(end)
    while len(starts) > 1 and not is_valid(starts[-1], len(cells)):
        starts.pop()
    return np.searchsorted(starts, np.arange(len(cells)), "right") - 1


def _variance_of_mean(rows: int, total: float, squares: float) -> float:
    return max(squares - total * total / rows, 0) / (rows * max(rows - 1, 1))


def _placements(fine: Counts, coarse: Counts, positives: Counts, auc: float) -> tuple[Floats, Floats]:
    """For each fine bin, the share of positives above it, and the share of negatives below it. Runs only at sites.

    The positives of each coarse bin are spread over its fine bins by a logistic curve, whose slope reproduces the AUC.
    """
    used = np.flatnonzero(fine)
    rows, bins = fine[used], coarse[used]
    quantiles = (np.cumsum(rows) - rows / 2) / rows.sum()
    scores = np.log(quantiles / (1 - quantiles))

    def spread(slope: float) -> Floats:
        def expected(shifts: Floats) -> Floats:
            return np.asarray(rows / (1 + np.exp(-slope * scores - shifts[bins])))

        limits = np.full(len(positives), 40 + abs(slope) * np.abs(scores).max())
        return expected(_solve(lambda shifts: np.asarray(np.bincount(bins, expected(shifts)) - positives), limits))

    def below(weights: Floats) -> Floats:
        return np.asarray((np.cumsum(weights) - weights / 2) / weights.sum())

    def excess_auc(slope: Floats) -> Floats:
        ones = spread(float(slope[0]))
        return np.array([ones @ below(rows - ones) / ones.sum() - auc])

    ones = spread(float(_solve(excess_auc, np.array([16.0]))[0]))
    placements = np.zeros((2, FINE_BINS))
    placements[:, used] = 1 - below(ones), below(rows - ones)
    return placements[0], placements[1]


def _solve(increasing: Callable[[Floats], Floats], limits: Floats) -> Floats:
    """The roots between -`limits` and `limits`, by bisection."""
    roots = np.zeros_like(limits)
    for halving in range(1, _BISECTIONS + 1):
        roots = roots - np.sign(increasing(roots)) * limits / 2**halving
    return roots
