"""Survival times that are equal except for rounding error count as tied, as in R's `survival::aeqSurv`."""

import math
from typing import Final

import numpy as np
from numpy.typing import NDArray

_TOLERANCE: Final = 2.0**-26


def tie_starts(distinct: NDArray[np.float64]) -> NDArray[np.intp]:
    """The indices of the ascending, distinct times that are not tied with the one before. The same on every CPU."""
    scale = max(1.0, math.fsum(np.abs(distinct) / max(distinct.size, 1)))
    return np.flatnonzero(np.diff(distinct, prepend=-np.inf) / scale > _TOLERANCE)


def merge_near_ties(times: NDArray[np.float64]) -> NDArray[np.float64]:
    """Replace each time, in an array of any shape, with the earliest one that it is tied with."""
    distinct = np.unique(times)
    firsts = distinct[tie_starts(distinct)]
    return firsts[np.searchsorted(firsts, times, "right") - 1]
