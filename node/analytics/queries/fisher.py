"""Fisher's exact test of a table of any size (Freeman and Halton 1951). It gives the same bits on every CPU.

Given the margins, a table's probability is proportional to a product of one Poisson weight for each cell. Each half of
the rows is enumerated, and the halves whose column sums complete each other are paired after sorting.
"""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple

import numpy as np

from node.analytics.queries.independence import fisher
from node.analytics.queries.survival import Counts, Floats

WORK_MAX: Final = 4_000_000
"""Bounds the values that one test enumerates, and so its time and memory."""
_TIE: Final = 1 + 1e-7
"""As in R, a table counts as equally likely within this factor."""
_NEGLIGIBLE: Final = 1e-14
"""The share of the observed table's weight below which a table is ignored."""
_WEIGHT_MIN: Final = 1e-280
_PAIRINGS_MAX: Final = 20_000


class _TooLargeError(Exception):
    """The enumeration would exceed `WORK_MAX`."""


class _Parts(NamedTuple):
    """Ways to fill some rows."""

    sums: Counts
    """A row of column sums for each."""
    weights: Floats


def fisher_p(cells: Counts) -> float | None:
    """R's two-sided `fisher.test` of a table without empty rows or columns, or None if that is too much work."""
    if test := fisher(cells):
        return float(test["p"])
    if cells.shape[1] > cells.shape[0]:
        cells = cells.T
    try:
        return _Enumeration(cells).p()
    except _TooLargeError:
        return None


class _Enumeration:
    def __init__(self, cells: Counts) -> None:
        self._cells = cells
        self._columns = cells.sum(axis=0)
        self._work = 0
        total = int(cells.sum())
        self._weights = [
            [self._poisson(rows * size / total, min(rows, size)) for size in self._columns.tolist()]
            for rows in cells.sum(axis=1).tolist()
        ]
        self._observed = math.prod(float(self._weights[row][at][count]) for (row, at), count in np.ndenumerate(cells))
        if self._observed < _WEIGHT_MIN:
            raise _TooLargeError

    def p(self) -> float:
        first, second = self._halves()
        _, keys = np.unique(np.vstack([first.sums, self._columns - second.sums]), axis=0, return_inverse=True)
        if keys.max() > _PAIRINGS_MAX:
            raise _TooLargeError
        first_keys, second_keys = np.split(keys.ravel(), [len(first.weights)])
        count = int(keys.max()) + 1
        extreme = []
        every = []
        for own, other in zip(_by_key(first, first_keys, count), _by_key(second, second_keys, count), strict=True):
            totals = np.concatenate([[0.0], np.cumsum(other)])
            extreme.append(math.fsum(own * totals[np.searchsorted(other, self._observed * _TIE / own, "right")]))
            every.append(math.fsum(own) * totals[-1])
        return min(1.0, math.fsum(extreme) / math.fsum(every))

    def _halves(self) -> list[_Parts]:
        """Each row, from the largest, joins the half that has fewer ways so far."""
        halves = [self._nothing(), self._nothing()]
        for row in np.argsort(-self._cells.sum(axis=1), kind="stable").tolist():
            smaller = int(len(halves[1].weights) < len(halves[0].weights))
            halves[smaller] = self._joined(halves[smaller], self._row(row))
        return halves

    def _row(self, row: int) -> _Parts:
        total = int(self._cells[row].sum())
        *free, last = self._weights[row]
        parts = self._nothing()
        for at, weights in enumerate(free):
            counts = np.flatnonzero(weights > _NEGLIGIBLE * self._observed)
            sums = np.outer(counts, np.arange(len(self._columns)) == at)
            parts = self._joined(parts, _Parts(sums, weights[counts]))
            parts = _kept(parts, parts.sums.sum(axis=1) <= total)
        parts.sums[:, -1] = total - parts.sums.sum(axis=1)
        parts = _kept(parts, parts.sums[:, -1] < len(last))
        parts = _Parts(parts.sums, parts.weights * last[parts.sums[:, -1]])
        return _kept(parts, parts.weights > _NEGLIGIBLE * self._observed)

    def _joined(self, first: _Parts, second: _Parts) -> _Parts:
        self._spend(first.sums.size * len(second.weights))
        sums = (first.sums[:, None] + second.sums).reshape(-1, len(self._columns))
        weights = np.outer(first.weights, second.weights).ravel()
        is_possible = (sums <= self._columns).all(axis=1)
        return _kept(_Parts(sums, weights), is_possible & (weights > _NEGLIGIBLE * self._observed))

    def _nothing(self) -> _Parts:
        return _Parts(np.zeros((1, len(self._columns)), np.int64), np.ones(1))

    def _poisson(self, mean: float, largest: int) -> Floats:
        """mean^x / x! for x from 0 to `largest`, divided by its maximum."""
        self._spend(largest)
        below, above = np.split(mean / np.arange(1, largest + 1), [int(mean)])
        return np.concatenate([np.cumprod(1 / below[::-1])[::-1], [1.0], np.cumprod(above)])

    def _spend(self, values: int) -> None:
        self._work += values
        if self._work > WORK_MAX:
            raise _TooLargeError


def _kept(parts: _Parts, is_kept: np.ndarray) -> _Parts:
    return _Parts(parts.sums[is_kept], parts.weights[is_kept])


def _by_key(parts: _Parts, keys: Counts, count: int) -> Sequence[Floats]:
    """The ascending weights of each key."""
    order = np.lexsort((parts.weights, keys))
    return np.split(parts.weights[order], np.searchsorted(keys[order], np.arange(1, count)))
