"""The Kaplan-Meier estimator, from counts of events and censorings at ascending times."""

from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

Counts: TypeAlias = NDArray[np.int64]
Floats: TypeAlias = NDArray[np.float64]

EVENTS: Final = 0
CENSORED: Final = 1
"""The two rows of a group's counts, which have a column for each time."""

_HALF_TOLERANCE: Final = 2.0**-26
"""As in R, a curve that is this close to 0.5 equals it."""


def at_risk(events: Counts, censored: Counts) -> Counts:
    """The rows that are still observed at each time, along the last axis."""
    return np.flip(np.cumsum(np.flip(events + censored, -1), -1), -1)


def product_limit(events: Counts, censored: Counts) -> Floats:
    """The survival probability after each time (Kaplan and Meier 1958)."""
    return np.cumprod(1 - events / np.maximum(at_risk(events, censored), 1), dtype=np.float64)


def median_span(curve: Floats) -> tuple[int, int] | None:
    """The indices of the two times whose mean is R's median, or None if the curve stays above 0.5.

    They differ only if the curve is flat at 0.5 and falls later.
    """
    reached = np.flatnonzero(curve < 0.5 + _HALF_TOLERANCE)
    if not reached.size:
        return None
    first = int(reached[0])
    lower = reached[curve[reached] < curve[first]]
    is_flat = abs(curve[first] - 0.5) < _HALF_TOLERANCE and lower.size > 0
    return first, int(lower[0]) if is_flat else first
