"""Harrell's concordance of a Cox model, as in R's `survival::concordance`.

Only rows of one stratum are compared, so the pairs are sums over the sites, and no time or prediction leaves one.
"""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.fitted import Fitted
from node.analytics.queries.regression.predictions import linear_predictor
from node.analytics.queries.regression.sampling import cluster_codes
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Steps, reals

Indices = NDArray[np.intp]


@dataclass(frozen=True, slots=True)
class FollowUp:
    """A site's times and events, and the rows of each stratum."""

    start: Array | None
    stop: Array
    is_event: NDArray[np.bool_]
    strata: Iterable[Indices]


class Concordance:
    """An `Addition`: the share of pairs in which the earlier event has the higher risk. Ties in risk count half.

    The standard error is the infinitesimal jackknife's.
    """

    sizes = (Size(reals=2),)
    sums_max = 2

    def __init__(self, follow_up: Callable[[Frame], FollowUp]) -> None:
        self._follow_up = follow_up

    def steps(self, fitted: Fitted) -> Steps[Result]:
        sampling = fitted.objective.sampling
        totals = yield from reals(2, lambda frame: self._pairs(fitted, frame).sum(axis=1))
        # Each pair is counted for both its rows.
        excess, pairs = (totals / 2).tolist()
        if pairs <= 0:
            return {"concordance": None}
        somers_d = excess / pairs

        def squared_influence(frame: Frame) -> list[float]:
            own_excess, own_pairs = self._pairs(fitted, frame)
            influence = (own_excess - somers_d * own_pairs) / pairs
            if sampling.cluster is not None:
                influence = np.bincount(cluster_codes(frame, sampling.cluster), influence)
            return [float(influence @ influence)]

        (variance,) = (yield from reals(1, squared_influence)).tolist()
        return {"concordance": {"estimate": (1 + somers_d) / 2, "std_error": math.sqrt(max(variance, 0)) / 2}}

    def _pairs(self, fitted: Fitted, frame: Frame) -> Array:
        """The weights of each row's concordant minus its discordant pairs, and of all its pairs."""
        follow_up = self._follow_up(frame)
        weights = fitted.objective.sampling.weights(frame)
        _, risks = np.unique(linear_predictor(fitted, frame), return_inverse=True)
        pairs = np.zeros((2, frame.rows))
        for rows in follow_up.strata:
            start = None if follow_up.start is None else follow_up.start[rows]
            pairs[:, rows] = _partners(
                start, follow_up.stop[rows], follow_up.is_event[rows], risks[rows], weights[rows]
            )
        return pairs * weights


def _partners(start: Array | None, stop: Array, is_event: NDArray[np.bool_], risks: Indices, weights: Array) -> Array:
    times = np.unique(stop)
    # A row that is censored at the time of an event outlives it.
    exits = 2 * np.searchsorted(times, stop) + ~is_event
    event_weights = weights * is_event
    lower_first = risks.max() - risks
    survivors = _later(exits, exits, risks, weights)
    earlier_events = _later(-exits, -exits, lower_first, event_weights)
    if start is not None:
        entries = 2 * np.searchsorted(times, start, "right") - 1
        survivors -= _later(entries, exits, risks, weights)
        earlier_events -= _later(-exits, -entries, lower_first, event_weights)
    return np.asarray(survivors * is_event + earlier_events)


def _later(keys: Indices, limits: Indices, ranks: Indices, weights: Array) -> Array:
    """For each row, of the rows with a key above its limit: the weight of lower minus higher ranks, and of all."""
    lowest = min(keys.min(), limits.min())
    span = max(keys.max(), limits.max()) - lowest + 1

    def weight_in(groups: Indices, wanted: Indices) -> Array:
        positions = groups * span + keys - lowest
        order = np.argsort(positions)
        cumulative = np.concatenate([[0], np.cumsum(weights[order])])
        first, end = np.searchsorted(positions[order], [wanted * span + limits - lowest + 1, (wanted + 1) * span])
        return np.asarray(cumulative[end] - cumulative[first])

    excess = np.zeros(len(keys))
    # Two ranks are compared at the highest bit in which they differ.
    for bit in range(int(ranks.max()).bit_length()):
        prefixes = ranks >> bit
        excess += np.where(prefixes & 1, 1, -1) * weight_in(prefixes, prefixes ^ 1)
    one_group = np.zeros_like(ranks)
    return np.array([excess, weight_in(one_group, one_group)])
