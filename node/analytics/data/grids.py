"""Round cut points and time grids. They follow the bulk of a site's values, never its minimum or maximum."""

import math

import numpy as np
from numpy.typing import NDArray

from node.analytics.spec.plan import MAGNITUDE_MAX

BINS = 20
TIME_STEPS = 250
TAIL_SHARE = 0.02
TIME_MARGIN = 2
"""A time grid reaches this far beyond the site's bulk, because another site may have a longer follow-up."""


def cut_points(numbers: NDArray[np.float64], k: int) -> tuple[float, ...]:
    """At most `BINS` round cut points, with at least k rows beyond each outer one; none if there are too few values."""
    bulk = _bulk(numbers, k)
    if bulk is None or bulk[0] == bulk[1]:
        return ()
    step = _round_step((bulk[1] - bulk[0]) / BINS, numbers)
    return _multiples(step, math.floor(bulk[0] / step) + 1, math.ceil(bulk[1] / step) - 1)


def time_grid(numbers: NDArray[np.float64], k: int) -> tuple[float, ...]:
    """250 or 500 round times; none if the values are too few, or not times."""
    bulk = _bulk(numbers, k)
    if bulk is None or bulk[0] < 0 or bulk[1] <= 0:
        return ()
    step = _round_step(bulk[1] / TIME_STEPS, numbers)
    # The end is rounded far more coarsely than a step, so that it says little about any row.
    steps = TIME_STEPS * min(TIME_MARGIN, math.ceil(TIME_MARGIN * bulk[1] / step / TIME_STEPS))
    return _multiples(step, 1, steps)


def _bulk(numbers: NDArray[np.float64], k: int) -> tuple[float, float] | None:
    values = np.sort(numbers[~np.isnan(numbers)])
    tail = max(k, int(TAIL_SHARE * len(values)))
    if len(values) <= 2 * tail:
        return None
    low, high = float(values[tail]), float(values[-tail - 1])
    return (low, high) if max(-low, high) < MAGNITUDE_MAX / 10 else None


def _round_step(least: float, numbers: NDArray[np.float64]) -> float:
    """The next of 1, 2, 5, 10, 20, ...; at least 1 for whole numbers."""
    is_whole = not (np.abs(numbers - np.rint(numbers)) > 0).any()
    least = max(least, 1.0 if is_whole else 1e-12)
    power = 10.0 ** math.floor(math.log10(least))
    return next(power * factor for factor in (1, 2, 5, 10) if power * factor >= least)


def _multiples(step: float, first: int, last: int) -> tuple[float, ...]:
    return tuple(sorted({float(f"{index * step:.12g}") for index in range(first, last + 1)}))
