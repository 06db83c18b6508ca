"""The Kaplan-Meier estimator and the log-rank test, from counts of events and censorings at ascending times.

A row that is censored at an event's time is at risk of it. All of this gives the same bits on every CPU.
"""

import math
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
_RANK_TOLERANCE: Final = 1e-9


def at_risk(events: Counts, censored: Counts) -> Counts:
    """The rows that are still observed at each time, along the last axis."""
    return np.flip(np.cumsum(np.flip(events + censored, -1), -1), -1)


def product_limit(events: Counts, censored: Counts) -> Floats:
    """The survival probability after each time (Kaplan and Meier 1958)."""
    return np.cumprod(1 - events / np.maximum(at_risk(events, censored), 1), dtype=np.float64)


def censor_beyond_grid(events: Counts, censored: Counts) -> tuple[Counts, Counts]:
    """End the follow-up at the grid's last time."""
    shortened = censored[..., :-1].copy()
    shortened[..., -1] += events[..., -1] + censored[..., -1]
    return events[..., :-1], shortened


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


def log_rank_scores(events: Counts, censored: Counts) -> Floats:
    """For one row of counts per group: the observed minus the expected events, then the rows of their covariance."""
    has_event = events.any(axis=0)
    risk = at_risk(events, censored)[:, has_event].astype(np.float64)
    rows, deaths = at_risk(events.sum(0), censored.sum(0))[has_event], events.sum(0)[has_event].astype(np.float64)
    shares, weights = risk / rows, deaths * (rows - deaths) / np.maximum(rows - 1, 1)
    groups = range(len(events))
    excess = [events[i].sum() - math.fsum(deaths * shares[i]) for i in groups]
    covariance = [[math.fsum(weights * shares[i] * ((i == j) - shares[j])) for j in groups] for i in groups]
    return np.array([excess, *covariance])


def log_rank(scores: Floats) -> tuple[float, int] | None:
    """The chi-square statistic and its degrees of freedom. None if no two groups are at risk of the same event."""
    excess, covariance = scores[0], scores[1:]
    # The covariance is singular. Elimination skips the dependent groups, which also yields its rank.
    terms = []
    for i, variance in enumerate(covariance.diagonal().tolist()):
        if (pivot := covariance[i, i]) > _RANK_TOLERANCE * variance > 0:
            terms.append(excess[i] * excess[i] / pivot)
            factors = covariance[:, i] / pivot
            excess = excess - factors * excess[i]
            covariance = covariance - factors[:, None] * covariance[i]
    return (math.fsum(terms), len(terms)) if terms else None
