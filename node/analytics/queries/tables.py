"""Sums tables of counts, and merges or hides their small cells.

| case | first sum | second sum |
|---|---|---|
| pooled | the cells | |
| an axis is `site` | the pooled margin, and whether each cell is empty, small or neither | the printed cells |
| sites are exposed | the union of the patterns that the sites choose for their own rows | the printed cells |

So a daemon may see a small pooled count, but never one site's.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from node.analytics.errors import AnalyticsError, InconsistentSumsError
from node.analytics.queries.rules import is_small
from node.analytics.queries.suppression import (
    Counts,
    Flags,
    Pattern,
    Units,
    add_up,
    choose_merged,
    choose_pattern,
    units,
)
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure, Size, Steps, counts, flags

SUMS_MAX: Final = 2
CELLS_MAX: Final = 100_000


@dataclass(frozen=True, slots=True)
class TableSpec:
    """A table to sum. The tables of one query have the same columns, and the first one counts every row."""

    rows: int
    columns: int
    count: Callable[[Frame], Counts]
    site_axis: int | None = None
    omits_missing: bool = False
    """Whether it lacks the rows with a missing value. If those are few, its columns would show their groups."""

    @property
    def size(self) -> int:
        """The number of cells, with the margins."""
        return (self.rows + 1) * (self.columns + 1)


@dataclass(frozen=True, slots=True)
class Released:
    """What may be printed of a table."""

    rows: Units
    columns: Units
    cells: list[list[int | None]]
    """None for a hidden cell."""
    row_totals: list[int]
    column_totals: list[int]

    @property
    def total(self) -> int:
        """The rows in the table."""
        return sum(self.row_totals)


def table_sizes(specs: Sequence[TableSpec]) -> tuple[Size, ...]:
    """The sizes of the sums of `sum_tables`. Raises `AnalyticsError` if the tables are too large."""
    if (cells := sum(spec.size for spec in specs)) > CELLS_MAX:
        raise AnalyticsError(f"The query has {cells:,} cells, and the limit is {CELLS_MAX:,}. Use fewer levels.")
    return Size(counts=cells), Size(flags=sum(map(_flag_count, specs)))


def sum_tables(procedure: Procedure, specs: Sequence[TableSpec]) -> Steps[list[Released | None]]:
    """The tables, with None for one that has fewer than k rows."""
    analysis, size, pooled = procedure.analysis, sum(spec.size for spec in specs), None
    k = analysis.k
    if procedure.sites_are_exposed:

        def own_flags(frame: Frame) -> Flags:
            own = _choose_patterns(specs, [_with_margins(spec.count(frame)) for spec in specs], analysis)
            return np.concatenate([pattern.flags() for pattern in own])

        ends = np.cumsum([_flag_count(spec) for spec in specs])
        parts = np.split((yield from flags(int(ends[-1]), own_flags)), ends[:-1])
        patterns = [Pattern.from_flags(part, spec.rows, spec.columns) for part, spec in zip(parts, specs, strict=True)]
    else:
        tables = _split(specs, (yield from counts(size, lambda frame: _join([_survey(s, frame, k) for s in specs]))))
        patterns = _choose_patterns(specs, tables, analysis)
        if all(spec.site_axis is None for spec in specs):
            pooled = [_printed(table[:-1, :-1], pattern) for table, pattern in zip(tables, patterns, strict=True)]

    def printed(frame: Frame) -> Counts:
        return _join([_printed(spec.count(frame), pattern) for spec, pattern in zip(specs, patterns, strict=True)])

    yield from procedure.require_sites(size, printed)
    tables = pooled or _split(specs, (yield from counts(size, printed)))
    return [_read(table, pattern) for table, pattern in zip(tables, patterns, strict=True)]


def unit_name(levels: Sequence[str], unit: Sequence[int]) -> str:
    """The label of a row or column."""
    return " + ".join(levels[at] for at in unit)


def _flag_count(spec: TableSpec) -> int:
    return 2 * (spec.rows + spec.columns) + 1


def _join(tables: Sequence[Counts]) -> Counts:
    return np.concatenate([table.ravel() for table in tables])


def _split(specs: Sequence[TableSpec], vector: Counts) -> list[Counts]:
    parts = np.split(vector, np.cumsum([spec.size for spec in specs])[:-1])
    return [part.reshape(spec.rows + 1, spec.columns + 1) for part, spec in zip(parts, specs, strict=True)]


def _with_margins(cells: Counts) -> Counts:
    table = np.vstack([cells, cells.sum(axis=0)])
    return np.column_stack([table, table.sum(axis=1)])


def _survey(spec: TableSpec, frame: Frame, k: int) -> Counts:
    """A site's table with margins. Counts that belong to the site alone are rounded down to 0, 1 or k."""
    table = _with_margins(spec.count(frame))
    if spec.site_axis is not None:
        own = table[:-1] if spec.site_axis == 0 else table[:, :-1]
        own[:] = np.where(own >= k, k, own > 0)
    return table


def _choose_patterns(specs: Sequence[TableSpec], tables: Sequence[Counts], analysis: Analysis) -> list[Pattern]:
    k, by_order = analysis.k, analysis.merges_by_order
    patterns, groups = [], choose_merged(tables[0][-1, :-1], k, by_order=by_order)
    for spec, table in zip(specs, tables, strict=True):
        total = int(table[-1, -1])
        rows = choose_merged(table[:-1, -1], k, by_order=by_order)
        columns = choose_merged(table[-1, :-1], k, groups, by_order=by_order)
        # A study's approvals already say which sites have missing values.
        if spec.omits_missing and spec.site_axis != 1 and is_small(tables[0][-1, -1] - total, k):
            columns[:] = True
        patterns.append(choose_pattern(table[:-1, :-1], rows, columns, total, k, by_order=by_order))
    return patterns


def _printed(cells: Counts, pattern: Pattern) -> Counts:
    """The merged table with margins, and zeros for what is hidden. It is padded to the size of the whole table."""
    padded = np.zeros((cells.shape[0] + 1, cells.shape[1] + 1), np.int64)
    if not pattern.is_withheld:
        table = _with_margins(add_up(cells, units(pattern.merged_rows), units(pattern.merged_columns)))
        table[:-1, :-1][pattern.hidden()] = 0
        padded[: table.shape[0], : table.shape[1]] = table
    return padded


def _read(padded: Counts, pattern: Pattern) -> Released | None:
    if pattern.is_withheld:
        return None
    rows, columns = units(pattern.merged_rows), units(pattern.merged_columns)
    cells = padded[: len(rows), : len(columns)]
    row_totals, column_totals = padded[: len(rows), len(columns)], padded[len(rows), : len(columns)]
    hidden = pattern.hidden()
    for axis, totals in (1, row_totals), (0, column_totals):
        rest = totals - cells.sum(axis=axis)
        if (rest < 0).any() or rest[~hidden.any(axis=axis)].any() or row_totals.sum() != column_totals.sum():
            raise InconsistentSumsError
    # An empty row or column shows that its cells are empty.
    hidden &= np.outer(row_totals > 0, column_totals > 0)
    shown = [[None if hidden[i, j] else int(cells[i, j]) for j in range(len(columns))] for i in range(len(rows))]
    return Released(rows, columns, shown, row_totals.tolist(), column_totals.tolist())
