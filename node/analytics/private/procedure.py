"""How a private query is written: as a generator that yields noisy sums, receives their totals, and returns its result.

    def steps(self) -> Steps[Result]:
        (rows,) = yield (NoisySum(1, 1.0, 1.0, lambda frame: np.ones((frame.rows, 1))),)
        return {"count": float(rows.values[0]), "noise_sd": rows.sd}

Only `NoisySum.contributions` sees rows. Every member replays the rest from the totals, so it must give the same bits on
every CPU, whatever the totals are: see `node.analytics.sums.procedure`.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

import numpy as np
from numpy.typing import ArrayLike, NDArray

from node.analytics.errors import AnalyticsError
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result
from node.base.messages import Message
from node.base.ml.accounting import noise_multiplier

Vectors: TypeAlias = NDArray[np.float64] | tuple[NDArray[np.integer], ArrayLike]
"""Each row's vector: an array of shape (rows, size), or (cells, values).

`cells` has the shape (rows,) or (rows, entries), and `values` is broadcast to it. Entries in the same cell add up, and
those in a negative cell are ignored.
"""


@dataclass(frozen=True, slots=True)
class NoisySum:
    """A sum of one vector for each row or person."""

    size: int
    norm: float
    """The L2 norm to which each row's vector, or each person's mean vector, is clipped."""
    share: float
    """This sum's part of the query's cost."""
    contributions: Callable[[Frame], Vectors]
    """Called on batches of the selected rows. It must not raise, and a row's vector must depend on that row alone.

    That includes its last bit, so avoid matrix products, whose rounding depends on a row's position. A row with a
    non-finite entry counts as zero.
    """


@dataclass(frozen=True, slots=True)
class NoisyTotal:
    """The result of a `NoisySum`."""

    values: NDArray[np.float64]
    sd: float
    """The standard deviation of each value's noise, from all sites."""


class Forecast(NamedTuple):
    """The precision to expect of one quantity."""

    quantity: str
    noise_sd: float
    sampling_se: float | None = None


type Steps[T] = Generator[tuple[NoisySum, ...], tuple[NoisyTotal, ...], T]


class PrivateProcedure(ABC):
    """One kind of query. The constructor validates the query against the plan, and raises `AnalyticsError`."""

    def __init__(self, analysis: Analysis) -> None:
        self.analysis = analysis

    @property
    @abstractmethod
    def lengths(self) -> tuple[int, ...]:
        """The total size of the sums in each round. `steps` yields exactly these rounds, whatever the totals are."""

    @abstractmethod
    def steps(self) -> Steps[Result]:
        """The rounds, whose shares add up to at most 1. It may run many times, so it must not change `self`."""

    @abstractmethod
    def forecast(self, units: int) -> list[Forecast]:
        """The precision to expect with this many rows or persons, from public values only."""

    def usable(self, frame: Frame) -> Frame:
        """The selected rows that enter the sums. It must not raise, and must judge each row by that row alone."""
        return frame

    def noise_sd(self, norm: float, share: float) -> float:
        """The `NoisyTotal.sd` of a sum with this norm and share."""
        return norm * noise_multiplier(self.analysis.query.cost, len(self.analysis.sites)) / float(np.sqrt(share))

    def range_of(self, column: str) -> tuple[float, float]:
        """A numeric column's public range. Raises `AnalyticsError` if it has none, as an expression in a formula."""
        if (bounds := self.analysis.numeric(column).range) is None:
            raise AnalyticsError(
                Message.error(
                    "no-public-range",
                    "{column} has no public range. Derive a column with one: {lepton study amend} --derive 'NAME "
                    "= EXPRESSION' --range NAME=LOW,HIGH",
                    column=column,
                )
            )
        return bounds

    def clipped(self, frame: Frame, column: str) -> NDArray[np.float64]:
        """A numeric column's values, clipped to its range. Missing values stay NaN."""
        return np.clip(frame.numbers[column], *self.range_of(column))
