"""Chooses which cells of a table to merge or hide, so that no count from 1 to k - 1 can be derived from the rest.

The margins count as known, since another query returns them. So a table is always a coarsening of its margins' own
tables. Each choice is a set of flags, and raising more flags never exposes a cell. So sites can each choose for their
own rows, and use the union.

Two results that hide a small cell behind different partners reveal it. So with `by_order`, the partners are the levels
from the last one with k rows to the end. A larger k, or a site's own rows, can only extend that run, so stricter rules
merge a superset of the levels. Without `by_order`, as in query version 1, the partner is the smallest level.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray

from node.analytics.queries.rules import is_small

Counts: TypeAlias = NDArray[np.int64]
Flags: TypeAlias = NDArray[np.bool_]
Units: TypeAlias = list[list[int]]
"""The rows or columns of a printed table, each as the indices of the levels that it adds up."""


@dataclass(frozen=True, slots=True)
class Pattern:
    """The merged rows become one row, and likewise the columns. Cells in both a hidden row and column are hidden."""

    merged_rows: Flags
    merged_columns: Flags
    hidden_rows: Flags
    hidden_columns: Flags
    is_withheld: bool
    """Whether even the table's total is hidden."""

    def flags(self) -> Flags:
        """All flags in one vector."""
        parts = self.merged_rows, self.merged_columns, self.hidden_rows, self.hidden_columns
        return np.concatenate([*parts, np.array([self.is_withheld])])

    @classmethod
    def from_flags(cls, flags: Flags, rows: int, columns: int) -> Pattern:
        """Invert `flags`."""
        merged_rows, merged_columns, hidden_rows, hidden_columns, last = np.split(
            flags, np.cumsum([rows, columns, rows, columns])
        )
        return cls(merged_rows, merged_columns, hidden_rows, hidden_columns, bool(last[0]))

    def hidden(self) -> Flags:
        """Which cells of the merged table are hidden."""
        rows = [self.hidden_rows[unit].any() for unit in units(self.merged_rows)]
        columns = [self.hidden_columns[unit].any() for unit in units(self.merged_columns)]
        return np.outer(rows, columns)


def choose_merged(totals: Counts, k: int, merged: Flags | None = None, *, by_order: bool = True) -> Flags:
    """The levels to merge: those in `merged`, the small ones, and their partners."""
    merged = is_small(totals, k) if merged is None else merged | is_small(totals, k)
    if by_order and is_small(totals, k).any():
        merged[np.flatnonzero(totals >= k).max(initial=0) :] = True
    elif is_small(totals[merged].sum(), k):
        merged |= _smallest(totals, ~merged)
    return merged


def choose_pattern(
    cells: Counts, merged_rows: Flags, merged_columns: Flags, total: int, k: int, *, by_order: bool = True
) -> Pattern:
    """Hide a block that contains all small cells, and in which no row or column has a small sum.

    Given those sums, each small cell could also be k or more (the Fréchet bounds). The transposed table gets the same
    block, so asking for both shows nothing more. `cells` may be lower bounds that are zero only for an empty cell.
    """
    table = add_up(cells, units(merged_rows), units(merged_columns))
    small = is_small(table, k)
    rows, columns = small.sum(axis=1) > 0, small.sum(axis=0) > 0
    if by_order:
        rows, columns = (np.array([choose_merged(line, k) for line in lines]).any(axis=0) for lines in (table.T, table))
    choose = _last if by_order else _smallest
    while True:
        more_rows = _complement(table.T, columns, rows, k, choose)
        more_columns = _complement(table, rows, columns, k, choose)
        if not more_rows.any() and not more_columns.any():
            break
        rows, columns = rows | more_rows, columns | more_columns
    hidden = _spread(rows, merged_rows), _spread(columns, merged_columns)
    return Pattern(merged_rows, merged_columns, *hidden, is_withheld=bool(is_small(total, k)))


def choose_hidden(cells: Counts, k: int) -> tuple[Flags, Flags, Flags]:
    """For a table in which nothing is merged: the cells, the row totals and the column totals to hide."""
    unmerged = (np.zeros(size, np.bool_) for size in cells.shape)
    pattern = choose_pattern(cells, next(unmerged), next(unmerged), int(cells.sum()), k)
    totals = []
    for margin, in_block in (cells.sum(axis=1), pattern.hidden_rows), (cells.sum(axis=0), pattern.hidden_columns):
        small = is_small(margin, k)
        totals.append(small | _smallest(margin, in_block & ~small) if is_small(margin[small].sum(), k) else small)
    return pattern.hidden(), totals[0], totals[1]


def printable(cells: Counts, hidden: Flags) -> Any:
    """The counts as nested lists, with None for the hidden ones."""
    return np.where(hidden, np.array(None), cells).tolist()


def choose_removed_edges(cells: Counts, k: int) -> Flags:
    """Which edges between a histogram's bins (the rows) to remove. All groups (the columns) share the rest."""
    removed = np.zeros(len(cells) - 1, np.bool_)
    for table in cells.sum(axis=1, keepdims=True), cells:
        kept = np.flatnonzero(~removed)
        removed[kept] = _merge_bins(np.add.reduceat(table, [0, *(kept + 1)]), k)
    return removed


def edges_beside_small_bins(cells: Counts, k: int) -> Flags:
    """The edges from each small bin to the next with k rows, or else to the last such bin.

    They include those that `choose_removed_edges` removes because of these rows, whatever other sites add to them.
    """
    removed = np.zeros(len(cells) - 1, np.bool_)
    for bins in cells.T:
        large = np.flatnonzero(bins >= k)
        for at in np.flatnonzero(is_small(bins, k)):
            later = large[large > at]
            removed[slice(at, later[0]) if later.size else slice(large.max(initial=0), None)] = True
    return removed


def units(merged: Flags) -> Units:
    """Each level on its own, and then the merged ones together."""
    single: Units = [[at] for at in np.flatnonzero(~merged).tolist()]
    return [*single, np.flatnonzero(merged).tolist()] if merged.any() else single


def add_up(cells: Counts, rows: Units, columns: Units) -> Counts:
    """The table with these rows and columns."""
    by_row = np.array([cells[unit].sum(axis=0) for unit in rows])
    return np.array([by_row[:, unit].sum(axis=1) for unit in columns]).T


def _smallest(counts: Counts, eligible: Flags) -> Flags:
    """A flag for the smallest eligible count above zero, if there is one."""
    chosen, candidates = np.zeros(counts.size, np.bool_), np.flatnonzero(eligible & (counts > 0))
    if candidates.size:
        chosen[candidates[counts[candidates].argmin()]] = True
    return chosen


def _last(counts: Counts, eligible: Flags) -> Flags:
    """A flag for the last eligible count above zero, if there is one."""
    return np.asarray(np.arange(counts.size) == np.flatnonzero(eligible & (counts > 0)).max(initial=-1))


def _complement(table: Counts, rows: Flags, columns: Flags, k: int, choose: Callable[[Counts, Flags], Flags]) -> Flags:
    """One more column for the block, if one of its rows has a small sum, or only one cell that isn't empty."""
    block = table[:, columns]
    short = rows & (is_small(block.sum(axis=1), k) | (np.count_nonzero(block, axis=1) == 1))
    helped = (table[short] > 0).sum(axis=0) * ~columns
    return choose(table[short].sum(axis=0), ~columns & (helped == helped.max()))


def _spread(flags: Flags, merged: Flags) -> Flags:
    """Give each level the flag of its unit."""
    spread = np.full(merged.size, flags[-1])
    spread[~merged] = flags[: np.count_nonzero(~merged)]
    return spread


def _merge_bins(table: Counts, k: int) -> Flags:
    removed = np.zeros(len(table) - 1, np.bool_)
    # A small bin takes in the empty ones beside it. Otherwise its edge would locate a minimum or a maximum.
    filled = [-1, *np.flatnonzero(table.any(axis=1)).tolist(), len(table)]
    for before, at, after in zip(filled, filled[1:], filled[2:], strict=False):
        if is_small(table[at], k).any():
            removed[before + 1 : after - 1] = True
    start = 0
    for at in range(len(removed)):
        removed[at] |= is_small(table[start : at + 1].sum(axis=0), k).any()
        start = start if removed[at] else at + 1
    for at in reversed(np.flatnonzero(~removed).tolist()):
        if not is_small(table[at + 1 :].sum(axis=0), k).any():
            break
        removed[at] = True
    return removed
