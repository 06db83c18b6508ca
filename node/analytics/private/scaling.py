"""Finds where in its public range a column's values lie, from noisy histograms.

These choices affect the precision of a result, but not its privacy: they use only noisy totals.
"""

import math
from dataclasses import dataclass
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

Floats: TypeAlias = NDArray[np.float64]

BINS_MAX: Final = 84
"""The most bins between the edges that this module chooses."""
OCTAVES: Final = 24
_EVEN_BINS: Final = (8, 64)
_SIGNAL_PER_BIN: Final = 8
"""An even bin should hold this many standard deviations of the noise."""
_NEAR_ZERO: Final = np.ldexp(1.0, [-4, -6, -8, -10, -13, -16, -20])
_OUTSIDE: Final = np.ldexp(1.0, [-3, -2, -1, 0, 1, 2, 3, 4])
_LEVELS: Final = (0.2, 0.5, 0.8)
_EXTRAPOLATION_MAX: Final = 3.0


@dataclass(frozen=True, slots=True)
class Bulk:
    """A column's public range, and rough quantiles at 20%, 50% and 80%."""

    low: float
    high: float
    lower: float
    centre: float
    upper: float

    @property
    def extent(self) -> float:
        """The largest distance from the centre within the range."""
        return max(self.high - self.centre, self.centre - self.low)

    def edges(self, signal: float) -> Floats:
        """Even bins over the bulk, and ever wider ones outside. `signal` is the count over a bin's noise."""
        bins, margin = _even_bins(signal), (self.upper - self.lower) / 3
        first, last = max(self.lower - margin, self.low), min(self.upper + margin, self.high)
        outside = (last - first) * (_OUTSIDE if bins >= 3 * _EVEN_BINS[0] else _OUTSIDE[1::2])
        # Values often pile up at the range's ends, such as costs of 0, so those get bins of their own.
        ends = np.array([self.low, self.high]) + np.array([1, -1]) * math.ldexp(self.high - self.low, -40)
        return _within(self.low, self.high, _even(first, last, bins), first - outside, last + outside, ends)

    def octaves(self) -> Floats:
        """Distances from the centre that double, from the bulk's nearer edge to beyond the range."""
        nearer = min(self.upper - self.centre, self.centre - self.lower)
        first = max(nearer, (self.upper - self.lower) / 8, math.ldexp(self.extent, 1 - OCTAVES))
        return np.ldexp(first, np.arange(OCTAVES))


def first_edges(low: float, high: float, signal: float) -> Floats:
    """Even bins over a range, and narrower ones near zero, where the values are if the range is far too wide."""
    zero, distances = min(max(0.0, low), high), (high - low) * _NEAR_ZERO
    return _within(low, high, _even(low, high, _even_bins(signal)), zero - distances, zero + distances)


def bins_of(edges: Floats, values: Floats) -> NDArray[np.int64]:
    """Each value's bin, which is closed on the left. The outer bins also take what is outside the edges."""
    return np.searchsorted(edges[1:-1], values, side="right")


def find_bulk(edges: Floats, counts: Floats, total: float) -> Bulk:
    """The bulk of a noisy histogram whose true counts add up to about `total`."""
    counts, total = counts[: len(edges) - 1], max(total, 1.0)
    # Projecting on the simplex (Duchi et al. 2008) empties most of the bins that hold only noise.
    shift = np.max((np.cumsum(np.sort(counts)[::-1]) - total) / np.arange(1, len(counts) + 1))
    below = np.append(0.0, np.cumsum(np.maximum(counts - shift, 0)))
    quantiles = []
    for level in _LEVELS:
        at = min(max(int(np.searchsorted(below, level * below[-1])), 1), len(counts))
        step = below[at] - below[at - 1]
        part = (level * below[-1] - below[at - 1]) / step if step > 0 else level
        quantiles.append(float(min(edges[at - 1] + part * (edges[at] - edges[at - 1]), edges[at])))
    return Bulk(float(edges[0]), float(edges[-1]), *quantiles)


def find_reach(bulk: Bulk, counts: Floats, sd: float) -> float:
    """The distance from the centre beyond which about `sd` values lie, given the counts in `Bulk.octaves`.

    Noise hides so few values, so this extends a power law through the distances with 16 and 4 times as many.
    """
    octaves, top = bulk.octaves(), -1
    for at in range(int(np.count_nonzero(octaves < bulk.extent))):
        if counts[at] > (3 if at == top + 1 else 4) * sd:
            top = at
    if top < 0:
        return bulk.extent
    if 4 * sd < 1:
        return min(2 * float(octaves[top]), bulk.extent)
    beyond = np.cumsum(np.maximum(counts[: top + 2], sd / 2)[::-1])[::-1].tolist()
    far, near = (_distance(float(octaves[0]), beyond, rows * sd) for rows in (4, 16))
    far = max(far, float(octaves[top]))
    ratio = far / near if beyond[0] > 8 * sd else _EXTRAPOLATION_MAX
    return min(far * min(ratio, _EXTRAPOLATION_MAX), bulk.extent)


def _distance(first: float, beyond: list[float], rows: float) -> float:
    """Where `rows` values are farther out. It interpolates logarithms by bisection, since square roots are exact."""
    at = min(sum(each > rows for each in beyond), len(beyond) - 1)
    if at == 0:
        return first
    inner, outer = (math.ldexp(first, at - 1), beyond[at - 1]), (math.ldexp(first, at), beyond[at])
    for _ in range(5):
        middle = (inner[0] * math.sqrt(outer[0] / inner[0]), math.sqrt(inner[1] * outer[1]))
        inner, outer = (middle, outer) if middle[1] > rows else (inner, middle)
    return outer[0]


def _even_bins(signal: float) -> int:
    return int(min(max(signal / _SIGNAL_PER_BIN, _EVEN_BINS[0]), _EVEN_BINS[1]))


def _even(first: float, last: float, bins: int) -> Floats:
    return first + (last - first) * (np.arange(bins + 1) / bins)


def _within(low: float, high: float, *edges: Floats) -> Floats:
    # Adding zero turns -0.0 into 0.0, whose order in a sort depends on the CPU.
    return np.unique(np.clip(np.concatenate([[low, high], *edges]), low, high) + 0.0)
