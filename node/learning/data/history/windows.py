"""Summarizes ranges of an array, in O(n log w) time and O(n) memory for ranges of up to w values.

A range is assembled from runs of 1, 2, 4, ... values, as in a sparse table. Differences of running sums would be
faster, but their rounding errors depend on values outside the range: one outlier would spoil other groups' features.
"""

from collections.abc import Callable
from typing import Any, Final, Literal

import numpy as np

from node.learning.data.arrays import Floats, Indices

BLOCK_ROWS: Final = 1 << 14
"""So many ranges are summarized at once, which keeps their runs in the CPU's cache."""

Statistic = Literal["mean", "std", "min", "max"]
_States = np.ndarray[Any, np.dtype[np.float64]]
"""The partial results of some runs, with shape (fields, runs)."""


def summarize(statistic: Statistic, values: Floats, starts: Indices, ends: Indices) -> Floats:
    """Return the statistic of each `values[start:end]`, ignoring NaN. `starts` and `ends` must not decrease."""
    result = np.empty(len(starts))
    size = max(BLOCK_ROWS, 2 * int((ends - starts).max(initial=0)))
    for first in range(0, len(starts), size):
        block = slice(first, first + size)
        low, high = starts[first], ends[block][-1]
        result[block] = _summarize_block(statistic, values[low:high], starts[block] - low, ends[block] - low)
    return result


def _summarize_block(statistic: Statistic, values: Floats, starts: Indices, ends: Indices) -> Floats:
    if statistic in ("min", "max"):
        merge = np.fmin if statistic == "min" else np.fmax
        return _reduce(values[np.newaxis], merge, np.nan, starts, ends).ravel()
    is_present = ~np.isnan(values)
    filled = np.where(is_present, values, 0.0)
    if statistic == "mean":
        counts, sums = _reduce(np.stack([is_present, filled]), np.add, 0.0, starts, ends)
        return ratio(sums, counts)
    moments = np.stack([is_present, filled, np.zeros(len(values))])
    counts, _, squares = _reduce(moments, _merge_moments, 0.0, starts, ends)
    return np.sqrt(ratio(squares, counts - 1))


def _reduce(
    runs: _States, merge: Callable[[_States, _States], _States], empty: float, starts: Indices, ends: Indices
) -> _States:
    """Merge the states in each range. `empty` fills the state of no values."""
    lengths = ends - starts
    totals = np.full((len(runs), len(starts)), empty)
    for level in range(int(lengths.max()).bit_length()):
        size = 1 << level
        if level:
            runs = merge(runs[:, : -size // 2], runs[:, size // 2 :])
        used = lengths & size
        if used.any():
            totals = np.where(used > 0, merge(totals, runs.take(starts, axis=1, mode="clip")), totals)
            starts = starts + used
    return totals


def _merge_moments(first: _States, second: _States) -> _States:
    """The pairwise update of Chan, Golub and LeVeque, which stays accurate for a small spread around a large mean."""
    first_count, first_mean, first_squares = first
    second_count, second_mean, second_squares = second
    count = first_count + second_count
    difference = second_mean - first_mean
    shift = difference * (second_count / np.maximum(count, 1))
    return np.stack([count, first_mean + shift, first_squares + second_squares + difference * shift * first_count])


def ratio(sums: Floats, counts: Floats) -> Floats:
    """Divide, with NaN where the count is not positive."""
    return sums / np.where(counts > 0, counts, np.nan)
