"""The risk sets of one stratum at one site. They never leave the site.

Tied events follow Efron (1977) or Breslow (1974), with the case weights of R's `survival::coxph`.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.queries.regression.algebra import Array

# The kinds of entries in the stream, in their order at any one time.
_START: Final = np.int8(0)
_CENSORED: Final = np.int8(1)
_EVENT: Final = np.int8(2)


@dataclass(frozen=True, slots=True)
class PartialLikelihood:
    """-2 times the logarithm of Cox's partial likelihood, with the score and the information."""

    loss: float
    score: Array
    information: Array


@dataclass(frozen=True, slots=True)
class _Hazards:
    """The first two have a value for each entry of the stream, and the others for each event."""

    predictor: Array
    risks: Array
    tied_weights: Array
    """The mean weight of the events at the same time."""
    inverse: Array
    """1 / the denominator, which the last two split between the risk set and the survivors."""
    on_all: Array
    on_survivors: Array


class RiskSets:
    """A stratum's rows as a stream backwards in time, whose running sums are the sums over the risk sets.

    A row is added at its end and, with delayed entry, subtracted at its start. At any one time, the subtractions come
    first and the events last. So the running sum before a time's events is over the survivors, and the one after them
    is over the whole risk set.
    """

    def __init__(self, start: Array | None, stop: Array, is_event: NDArray[np.bool_], weights: Array) -> None:
        size = len(stop)
        times = stop
        kinds = np.where(is_event, _EVENT, _CENSORED)
        if start is not None:
            times = np.concatenate([stop, start])
            kinds = np.concatenate([kinds, np.full(size, _START)])
        order = np.argsort(kinds, kind="stable")
        order = order[np.argsort(-times[order], kind="stable")]
        self._rows = order % size
        self._signs = np.where(order < size, 1.0, -1.0)
        self._weights = weights[self._rows]
        self._events = np.flatnonzero(kinds[order] == _EVENT)
        """The events' positions in the stream."""
        firsts = np.flatnonzero(np.diff(times[order[self._events]], prepend=np.inf))
        self._ties = np.diff(firsts, append=len(self._events))
        """The number of events at each time that has any."""
        self._firsts = firsts
        self.event_times: Array = times[order[self._events]]
        self._time = np.repeat(np.arange(len(firsts)), self._ties)
        """Each event's index among those times."""
        self._before = self._events[firsts]
        self._after = self._events[firsts] + self._ties

    def __len__(self) -> int:
        return len(self._rows)

    def compared_events(self) -> NDArray[np.intp]:
        """The rows with an event at which another row was at risk."""
        at_risk = np.cumsum(self._signs)[self._after - 1]
        return self._rows[self._events[np.repeat(at_risk > 1, self._ties)]]

    def evaluate(
        self,
        predictor: Array,
        columns: Callable[[NDArray[np.intp]], Array],
        chunks: Iterable[slice],
        *,
        efron: bool,
        scales: Array | float = 1.0,
    ) -> PartialLikelihood:
        """`columns` gives the transposed design matrix of some rows, and `chunks` divides the stream.

        `scales` multiplies the part of each of the `event_times` in the score and the information.
        """
        at = self._hazards(predictor, efron=efron)
        # The score sums the martingale residuals: observed minus expected events (Therneau and Grambsch 2000).
        expected = at.risks * self._accumulate(at, at.tied_weights * scales)
        residuals = -expected
        residuals[self._events] += self._weights[self._events] * scales
        pairs = at.on_all**2, at.on_all * at.on_survivors, at.on_survivors**2
        products = np.array([np.bincount(self._time, at.tied_weights * scales * each) for each in pairs])
        score, information = self._derivatives(columns, chunks, at.risks, expected, residuals, products)
        logs = self._weights[self._events] * at.predictor[self._events] + at.tied_weights * np.log(at.inverse)
        return PartialLikelihood(float(-2 * logs.sum()), score, information)

    def score_residuals(self, predictor: Array, matrix: Array, *, efron: bool) -> Array:
        """Each row's weighted share of the score (Lin and Wei 1989), in the shape of the transposed design matrix."""
        at = self._hazards(predictor, efron=efron)
        time = self._time
        events = self._events
        hazards = self._accumulate(at, at.tied_weights)
        residuals = np.empty_like(matrix)
        for column, own in zip(matrix, residuals, strict=True):
            values = column[self._rows]
            running = np.concatenate([[0], np.cumsum(values * at.risks)])
            means = at.on_all * running[self._after][time] + at.on_survivors * running[self._before][time]
            shares = at.risks * (self._accumulate(at, at.tied_weights * means) - values * hazards)
            shares[events] += self._weights[events] * (values[events] - self._tied_mean(means))
            own[:] = np.bincount(self._rows, shares)
        return residuals

    def _hazards(self, predictor: Array, *, efron: bool) -> _Hazards:
        predictor = (predictor - predictor.max())[self._rows]
        time = self._time
        risks = np.exp(predictor) * self._signs * self._weights
        running = np.concatenate([[0], np.cumsum(risks)])
        # Efron's denominator for the j-th of d tied events moves j/d of the way from the risk set to the survivors.
        share = (np.arange(len(time)) - self._firsts[time]) / self._ties[time] * efron
        at_risk = running[self._after][time]
        survivors = running[self._before][time]
        inverse = 1 / ((1 - share) * at_risk + share * survivors)
        tied_weights = self._tied_mean(self._weights[self._events])
        return _Hazards(predictor, risks, tied_weights, inverse, (1 - share) * inverse, share * inverse)

    def _tied_mean(self, values: Array) -> Array:
        """For each event, the mean over the events at its time."""
        return np.asarray((np.bincount(self._time, values) / self._ties)[self._time])

    def _accumulate(self, at: _Hazards, factors: Array) -> Array:
        """For each entry of the stream, the sum of factor / denominator over the events whose denominators have it."""
        # An entry of the stream is part of every running sum after it.
        steps = np.bincount(self._after[self._time] - 1, factors * at.on_all, len(self) + 1)
        steps[:-1] += np.bincount(self._before[self._time], factors * at.on_survivors, len(self) + 1)[1:]
        return np.cumsum(steps[-2::-1], dtype=np.float64)[::-1]

    def _derivatives(
        self,
        columns: Callable[[NDArray[np.intp]], Array],
        chunks: Iterable[slice],
        risks: Array,
        expected: Array,
        residuals: Array,
        products: Array,
    ) -> tuple[Array, Array]:
        """The score, and the information: the sum over events of the columns' covariance within the risk set."""
        size = len(columns(self._rows[:0]))
        score = np.zeros(size)
        moments = np.zeros((size, size))
        means = np.zeros((size, size))
        carried = np.zeros((size, 1))
        waiting = np.zeros((size, 0))
        for chunk in chunks:
            values = columns(self._rows[chunk])
            score += values @ residuals[chunk]
            moments += (values * expected[chunk]) @ values.T
            running = np.cumsum(np.hstack([carried, values * risks[chunk]]), axis=1)
            carried = running[:, -1:]
            begun = self._before[slice(*np.searchsorted(self._before, [chunk.start, chunk.stop]))]
            ended = slice(*np.searchsorted(self._after, [chunk.start, chunk.stop], "right"))
            at_risk = running[:, self._after[ended] - chunk.start]
            # A time's events may continue in the next chunk.
            pending = np.hstack([waiting, running[:, begun - chunk.start]])
            survivors, waiting = np.hsplit(pending, [at_risk.shape[1]])
            both, mixed, neither = products[:, ended]
            means += (at_risk * both + survivors * mixed) @ at_risk.T
            if neither.any():
                means += (at_risk * mixed + survivors * neither) @ survivors.T
        information = moments - means
        # What remains of a column that is constant within every risk set is rounding error.
        varies = ~(np.abs(np.diag(information)) <= 1e-12 * np.abs(np.diag(moments)))
        return score * varies, information * np.multiply.outer(varies, varies)
