"""The Gaussian mechanism on an integer grid: the only path from a site's rows to what it sends.

Each row's vector, or each person's mean vector, is clipped and truncated to the grid. The integers are summed exactly,
and the noise is rounded to the same grid. That equals rounding the output of the continuous mechanism, so it has the
same guarantee. See docs/internals/private-statistics.md.
"""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from fractions import Fraction
from typing import Final, NamedTuple, TypeAlias

import numpy as np
from numpy.typing import NDArray

from node.analytics.private.procedure import NoisySum
from node.analytics.sums.frame import Frame
from node.base.ml.accounting import noise_multiplier

GRID_BITS: Final = 27
"""The larger of the norm and the noise's standard deviation is 2^26 to 2^27 steps of the grid."""
NORM_MIN: Final = 1e-50
NORM_MAX: Final = 1e50
SHARE_MIN: Final = 1e-6
_ENTRY_MAX: Final = 1e100
"""Larger entries are clipped first, so that no sum of squares overflows."""
_MARGIN: Final = 1 + 2.0**-32
"""Enlarges the noise by more than the rounding errors of its scale and of the shares."""
_BATCH_ENTRIES: Final = 1 << 16
_BATCH_ROWS_MIN: Final = 256

Floats: TypeAlias = NDArray[np.float64]
Integers: TypeAlias = NDArray[np.int64]
NoiseSource: TypeAlias = Callable[[int], Floats]
"""Returns that many standard normal values."""


class _Vectors(NamedTuple):
    """Vectors, one after the other."""

    values: Floats
    lengths: Integers
    """The number of values in each. None is empty."""
    cells: Integers | None = None
    """The cell of each value, without repeats in a vector. None if every vector has all cells, in order."""


@dataclass(frozen=True, slots=True)
class Mechanism:
    """One sum of a query with this cost. Raises `ValueError` if the sum's norm or share is out of bounds."""

    sum: NoisySum
    cost: int

    def __post_init__(self) -> None:
        if not (NORM_MIN <= self.sum.norm <= NORM_MAX and SHARE_MIN <= self.sum.share <= 1 and self.sum.size > 0):
            raise ValueError("invalid norm, share or size")

    @property
    def sd(self) -> float:
        """The standard deviation of one site's noise."""
        return _MARGIN * self.sum.norm * noise_multiplier(self.cost, 1) / math.sqrt(self.sum.share)

    @property
    def step(self) -> float:
        """The grid's spacing, a power of two."""
        return math.ldexp(1.0, math.frexp(max(self.sum.norm, self.sd))[1] - GRID_BITS)

    def release(self, frame: Frame, unit: str | None, noise: NoiseSource) -> Integers:
        """A site's noisy sum, in steps. `unit` is the column of person ids, if there is one."""
        return self._clipped_sum(frame, unit) + np.rint(noise(self.sum.size) * (self.sd / self.step)).astype(np.int64)

    def _clipped_sum(self, frame: Frame, unit: str | None) -> Integers:
        total = np.zeros(self.sum.size, np.int64)
        with np.errstate(all="ignore"):
            if not (frame.rows if unit is None else frame.present(unit).any()):
                # Otherwise a bug that fails for every row would reveal whether a filter matches anybody.
                self._means(_placeholder(frame), np.ones(1, np.int64))
            for vectors in self._row_vectors(frame) if unit is None else self._person_vectors(frame, unit):
                steps = _clip_to_grid(vectors, self.sum.norm, self.step)
                if vectors.cells is None:
                    total += steps.reshape(-1, total.size).sum(axis=0)
                else:
                    np.add.at(total, vectors.cells, steps)
        return total

    @property
    def _batch_rows(self) -> int:
        return max(_BATCH_ENTRIES // self.sum.size, _BATCH_ROWS_MIN)

    def _row_vectors(self, frame: Frame) -> Iterator[_Vectors]:
        for start in range(0, frame.rows, self._batch_rows):
            batch = frame.take(slice(start, start + self._batch_rows))
            yield self._means(batch, np.ones(batch.rows, np.int64))

    def _person_vectors(self, frame: Frame, unit: str) -> Iterator[_Vectors]:
        """Batches end between persons, so that the rounding of a person's mean doesn't depend on other persons."""
        ids = frame.numbers[unit]
        order = np.argsort(ids, kind="stable")[: np.count_nonzero(~np.isnan(ids))]
        edges = np.append(np.unique(ids[order], return_index=True)[1], order.size)
        first = 0
        while first < edges.size - 1:
            end = max(int(np.searchsorted(edges, edges[first] + self._batch_rows, side="right")) - 1, first + 1)
            rows = order[edges[first] : edges[end]]
            if rows.size <= self._batch_rows:
                yield self._means(frame.take(rows), np.diff(edges[first : end + 1]))
            else:
                yield self._mean_in_batches(frame, rows)
            first = end

    def _mean_in_batches(self, frame: Frame, rows: Integers) -> _Vectors:
        mean = np.zeros(self.sum.size)
        for start in range(0, rows.size, self._batch_rows):
            batch = frame.take(rows[start : start + self._batch_rows])
            part = self._means(batch, np.array([batch.rows]))
            mean[slice(None) if part.cells is None else part.cells] += part.values * (batch.rows / rows.size)
        return _Vectors(mean, np.array([mean.size]))

    def _means(self, batch: Frame, rows: Integers) -> _Vectors:
        """The mean vector of each run of consecutive rows. `rows` has the runs' lengths."""
        size, vectors = self.sum.size, self.sum.contributions(batch)
        if not isinstance(vectors, tuple):
            values = _finite(np.asarray(vectors, np.float64).reshape(batch.rows, size))
            if rows.size < batch.rows:
                values = np.add.reduceat(values, np.cumsum(rows) - rows) / rows[:, None]
            return _Vectors(values.ravel(), np.full(rows.size, size))
        cells = np.asarray(vectors[0], np.int64)
        values = np.broadcast_to(np.asarray(vectors[1], np.float64), cells.shape).reshape(batch.rows, -1)
        cells = cells.reshape(values.shape)
        is_used = (cells >= 0) & (cells < size)
        keys = np.repeat(np.arange(rows.size), rows)[:, None] * size + np.where(is_used, cells, 0)
        keys, inverse = np.unique(keys.ravel(), return_inverse=True)
        sums = np.bincount(inverse, _finite(np.where(is_used, values, 0.0)).ravel())
        runs, cells = np.divmod(keys, size)
        return _Vectors(sums / rows[runs], np.bincount(runs), cells)


def _placeholder(frame: Frame) -> Frame:
    return Frame(1, dict.fromkeys(frame.numbers, np.zeros(1)), dict.fromkeys(frame.codes, np.zeros(1, np.int16)))


def _finite(values: Floats) -> Floats:
    """Zero the rows that have a non-finite entry."""
    if values.min() >= -_ENTRY_MAX and values.max() <= _ENTRY_MAX:
        return values
    return np.where(np.isfinite(values).all(axis=1, keepdims=True), np.clip(values, -_ENTRY_MAX, _ENTRY_MAX), 0.0)


def _clip_to_grid(vectors: _Vectors, norm: float, step: float) -> Integers:
    """The values in steps. Each vector's norm is at most `norm`, in exact arithmetic."""
    values, lengths, _ = vectors
    starts = np.cumsum(lengths) - lengths
    scales = norm / np.maximum(np.sqrt(np.add.reduceat(values * values, starts)), norm) / step
    steps = (values * np.repeat(scales, lengths)).astype(np.int64)
    # Rounding can leave a vector a few bits too long. Its squared norm is about 2^54 at most, so this check is exact.
    squared_max = math.floor(Fraction(norm / step) ** 2)
    while (is_long := np.add.reduceat(steps * steps, starts) > squared_max).any():
        steps -= np.sign(steps) * np.repeat(is_long, lengths)
    return steps
