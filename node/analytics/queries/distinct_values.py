"""Pools the sites' values: how many rows of each group have each distinct value. For exact studies only.

The owners' daemons see the pooled values, but not their sites. Each site adds its rows to an invertible Bloom lookup
table (Goodrich and Mitzenmacher 2011). Such tables can be summed, and the sum lists its entries. So the number of
rounds depends on the number of values, but not on their range or precision.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import ArrayLike, NDArray

from node.analytics.errors import AnalyticsError, InconsistentSumsError
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Size, Steps, counts
from node.analytics.sums.words import COUNT_MAX

_LIMB_BITS: Final = 16
_LIMBS: Final = 8
"""An entry is 1, its group, four limbs of its value and two of a checksum. A cell adds up its rows' entries."""
_HASHES: Final = 4
_CELLS: Final = 1 << 14
_BATCH_ENTRIES: Final = 11_000
"""A table with four hashes can be listed up to a load of 0.77."""
_BATCHES_MAX: Final = 48
_ATTEMPTS: Final = 2
"""Listing a table fails with a probability below one in a million. Another attempt uses other cells."""
_PASSES_MAX: Final = 100

GROUPS_MAX: Final = 1 << _LIMB_BITS
VALUES_MAX: Final = _BATCH_ENTRIES * _BATCHES_MAX
"""The most distinct pairs of a group and a value, counted at each site."""
ROWS_MAX: Final = COUNT_MAX >> _LIMB_BITS
SIZE: Final = Size(counts=_CELLS * _LIMBS)
SUMS_MAX: Final = 1 + _BATCHES_MAX + 4

Counts: TypeAlias = NDArray[np.int64]
Local: TypeAlias = Callable[[Frame], tuple[ArrayLike, ArrayLike]]
"""A site's groups, each below `GROUPS_MAX`, and its finite values: one of each per row."""
_Bits: TypeAlias = NDArray[np.uint64]


@dataclass(frozen=True, slots=True)
class Pooled:
    """The distinct pairs of a group and a value, sorted by group and then by value, and the rows that have each."""

    groups: Counts
    values: NDArray[np.float64]
    rows: Counts

    def of(self, group: int) -> tuple[NDArray[np.float64], Counts]:
        """A group's distinct values in ascending order, and the rows that have each."""
        start, end = np.searchsorted(self.groups, [group, group + 1])
        return self.values[start:end], self.rows[start:end]


def pool_values(groups: int, local: Local) -> Steps[Pooled]:
    """Pool the values of groups 0 to `groups` - 1. Raises `AnalyticsError` if there are too many."""

    def sizes(frame: Frame) -> list[int]:
        own = _distinct(local, frame)[2]
        return [own.size, int(own.sum())]

    entries, rows = (yield from counts(2, sizes)).tolist()
    if entries > VALUES_MAX or rows > ROWS_MAX:
        raise AnalyticsError(
            f"The query needs more than {VALUES_MAX:,} distinct values, or {ROWS_MAX:,} values in all. "
            "Use fewer variables or rows, or round the values in a derived column."
        )
    batches = -(-entries // _BATCH_ENTRIES)
    pending, found = list(range(batches)), [np.zeros((0, _LIMBS), np.int64)]
    for attempt in range(_ATTEMPTS):
        tables = []
        for batch in pending:
            tables.append((yield from counts(SIZE.counts, partial(_fill, local, batch, batches, attempt))))
        listed = [_list(table.reshape(_CELLS, _LIMBS), attempt) for table in tables]
        found += [each for each in listed if each is not None]
        pending = [batch for batch, each in zip(pending, listed, strict=True) if each is None]
    weighted = np.concatenate(found)
    labels, bits = _keys(weighted)
    values = bits.view(np.float64)
    if pending or weighted[:, 0].sum() != rows or (labels >= groups).any() or not np.isfinite(values).all():
        raise InconsistentSumsError
    order = np.lexsort((values, labels))
    return Pooled(labels[order].astype(np.int64), values[order], weighted[order, 0])


def _distinct(local: Local, frame: Frame) -> tuple[_Bits, _Bits, Counts]:
    """A site's distinct groups and values, as bits, and the rows that have each."""
    groups, values = local(frame)
    # Adding zero turns -0.0 into 0.0.
    labels, bits = np.asarray(groups).astype(np.uint64), (np.asarray(values, np.float64) + 0.0).view(np.uint64)
    _, first, rows = np.unique(_pair_ranks(labels, bits), return_index=True, return_counts=True)
    return labels[first], bits[first], rows


def _pair_ranks(labels: _Bits, bits: _Bits) -> Counts:
    """Integers that are equal only for equal pairs."""
    return np.unique(bits, return_inverse=True)[1] * GROUPS_MAX + labels.astype(np.int64)


def _fill(local: Local, batch: int, batches: int, attempt: int, frame: Frame) -> Counts:
    labels, bits, rows = _distinct(local, frame)
    chosen = _hash(labels, bits, 0) % np.uint64(batches) == batch
    table = np.zeros((_CELLS, _LIMBS), np.int64)
    _add(table, labels[chosen], bits[chosen], rows[chosen], attempt)
    return table.ravel()


def _list(total: Counts, attempt: int) -> Counts | None:
    """The cells that have one entry each, found by removing those entries in turn. None if others remain."""
    table, found = total.copy(), [total[:0]]
    for _ in range(_PASSES_MAX):
        cells = table[table[:, 0] > 0]
        cells = cells[(_entries(*_keys(cells)) * cells[:, :1] == cells).all(axis=1)]
        if not cells.size:
            break
        cells = cells[np.unique(_pair_ranks(*_keys(cells)), return_index=True)[1]]
        found.append(cells)
        _add(table, *_keys(cells), -cells[:, 0], attempt)
    return None if table.any() else np.concatenate(found)


def _add(table: Counts, labels: _Bits, bits: _Bits, rows: Counts, attempt: int) -> None:
    weighted, width = _entries(labels, bits) * rows[:, None], _CELLS // _HASHES
    for part, limb in enumerate(_limbs(_hash(labels, bits, 2 + attempt)).T):
        np.add.at(table, part * width + limb % width, weighted)


def _entries(labels: _Bits, bits: _Bits) -> Counts:
    checksum = _limbs(_hash(labels, bits, 1))[:, :2]
    return np.column_stack([np.ones(bits.size, np.int64), _limbs(labels)[:, 0], _limbs(bits), checksum])


def _keys(cells: Counts) -> tuple[_Bits, _Bits]:
    """The group and the value of each cell, if it has only one entry."""
    limbs = (cells[:, 1:6] // cells[:, :1]).astype("<u2")
    return limbs[:, 0].astype(np.uint64), np.ascontiguousarray(limbs[:, 1:]).view("<u8").ravel().astype(np.uint64)


def _limbs(bits: _Bits) -> Counts:
    return bits.astype("<u8").view("<u2").reshape(-1, 4).astype(np.int64)


def _hash(labels: _Bits, bits: _Bits, seed: int) -> _Bits:
    return _mix(bits ^ _mix(labels + np.uint64((seed + 1) << _LIMB_BITS)))


def _mix(bits: _Bits) -> _Bits:
    """SplitMix64's finalizer."""
    bits = (bits ^ bits >> np.uint64(30)) * np.uint64(0xBF58476D1CE4E5B9)
    bits = (bits ^ bits >> np.uint64(27)) * np.uint64(0x94D049BB133111EB)
    return bits ^ bits >> np.uint64(31)
