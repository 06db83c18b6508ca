"""Reads text files, workbooks, JSON Lines and Parquet files in batches, from disk or from the vault.

Reading takes two passes: the first infers the format of numbers, dates and missing values, and the second yields the
rows in standard form. Cells stored as text stay text. Rows are numbered from 1, starting below the header. An
unreadable row is reported and skipped, but keeps its number. Memory use is independent of the row count.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from types import MappingProxyType

import numpy as np
import pyarrow as pa

from node.tables.delimited import read_delimited
from node.tables.errors import TableError
from node.tables.jsonlines import read_json_lines
from node.tables.matching import match_names
from node.tables.notation import Notation, Survey, to_standard_form, without_units
from node.tables.parquet import read_parquet
from node.tables.raw import COLUMNS_MAX, Batch, BrokenRow, RawTable
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.remarks import LAST_ROWS, last_row, part_of, without_empty_rows
from node.tables.sources import TableSource
from node.tables.workbook import read_workbook


@dataclass(frozen=True, slots=True)
class Rows:
    """A table's columns and a single-use iterator over its rows."""

    names: tuple[str, ...]
    types: Mapping[str, str]
    """Arrow's name of each column's type, which fits all rows."""
    batches: Iterator[Batch]
    """Raises `TableError`, and any error from reading the source."""
    notes: tuple[str, ...]
    """Notes for the user about what was assumed, skipped or read as missing."""
    count: int
    """The number of rows, including unreadable ones."""
    broken: BrokenRow | None
    """The first unreadable row."""


def open_rows(
    source: TableSource,
    *,
    columns: Sequence[str] = (),
    texts: Mapping[str, Collection[str]] = MappingProxyType({}),
    only: bool = False,
    read_as: ReadAs = AUTO_DETECT,
) -> Rows:
    """Open a table. Raises `TableError` if the file is not a table or its format is ambiguous.

    `columns` are the names that a schema or job expects; a column that differs only in spelling is renamed to match.
    `texts` maps those that must be read as text to values that never count as missing. With `only`, all other columns
    are ignored, whatever they contain.
    """
    table = _read(source, read_as)
    spelled = match_names(columns, table.names)
    wanted = [name for name in table.names if name != table.counter and (not only or name in spelled)]
    _require_columns(source.name, wanted, is_part=only)
    seen = _scan(table)
    named = {name: texts[new] for name, new in spelled.items() if new in texts}
    notations = seen.survey.notations(read_as, named, table.gaps)
    wanted = [name for name in wanted if name not in table.unnamed or notations[name].type != "null"]
    unclear = [f"column {name}, {notations[name].unclear}" for name in wanted if notations[name].unclear]
    if unclear:
        raise TableError(f"{source.name}, {unclear[0]}")
    notes = [
        *table.notes,
        *(f"column {old!r} is read as {new!r}" for old, new in spelled.items() if old != new),
        *_notes(notations, wanted, read_as),
        # Callers that pass `columns` know the types and report each cell that does not fit.
        *(f"column {name} is read as text: {odd}" for name in wanted if (odd := notations[name].odd) and not columns),
        *seen.notes,
    ]
    names = {name: spelled.get(name, name) for name in wanted}
    types = {names[name]: notations[name].type for name in wanted}
    batches = _batches(table, notations, names, seen)
    return Rows(tuple(names.values()), types, batches, tuple(notes), seen.count, seen.broken)


def column_names(source: TableSource) -> tuple[str, ...]:
    """Return the column names without scanning the rows. Raises `TableError`."""
    table = _read(source, AUTO_DETECT)
    return tuple(name for name in table.names if name != table.counter)


def _read(source: TableSource, read_as: ReadAs) -> RawTable:
    match source.kind:
        case "csv":
            table = read_delimited(source, read_as)
        case "xlsx":
            table = read_workbook(source, read_as)
        case "jsonl":
            table = read_json_lines(source)
        case _:
            table = read_parquet(source)
    if not read_as.units:
        return table
    return replace(table, batches=lambda: (without_units(batch, read_as.units) for batch in table.batches()))


def _require_columns(name: str, columns: Sequence[str], *, is_part: bool) -> None:
    repeated = sorted({column for column in columns if columns.count(column) > 1})
    if repeated:
        raise TableError(f"{name} has more than one column {', '.join(map(repr, repeated))}: give each its own name")
    if len(columns) > COLUMNS_MAX or not (columns or is_part):
        raise TableError(f"{name} must have 1 to {COLUMNS_MAX} columns")


def _notes(notations: Mapping[str, Notation], columns: Sequence[str], read_as: ReadAs) -> list[str]:
    """Describe the columns that were not in standard form and how they were read."""
    notes = []
    for mark, style in ((",", "decimal commas"), (".", "decimal points and thousands separators")):
        if named := [name for name in columns if notations[name].decimal == mark]:
            notes.append(f"numbers are read with {style} in {_listed(named)}")
    if read_as.decimal is None and (named := [name for name in columns if notations[name].follows_others]):
        notes.append(f"numbers such as 1.234 in {_listed(named)} are read with a decimal point, like the other columns")
    for order, style in (("dmy", "day first"), ("mdy", "month first")):
        if named := [name for name in columns if notations[name].day_order == order]:
            notes.append(f"dates are read with the {style} in {_listed(named)}")
    for name in columns:
        if gaps := notations[name].gaps:
            texts = ", ".join(map(repr, gaps))
            notes.append(f"{texts} in {name} is read as a missing value (first in row {min(gaps.values())})")
    return notes


def _listed(names: Sequence[str]) -> str:
    return ", ".join(names[:5]) + (f" and {len(names) - 5} more columns" if len(names) > 5 else "")


@dataclass(slots=True)
class _Scan:
    """The result of the first pass."""

    survey: Survey
    rows: int = 0
    """The last row's number."""
    count: int = 0
    broken: BrokenRow | None = None
    last_row: int = 0
    """The last data row. Only totals and footnotes follow it."""
    has_remarks: bool = False
    empty: list[int] = field(default_factory=list)

    @property
    def notes(self) -> list[str]:
        notes = [] if self.count else ["there are no rows below the header"]
        if self.empty:
            rows = "1 row that is" if len(self.empty) == 1 else f"{len(self.empty)} rows that are"
            notes.append(f"skipped {rows} empty or a repeated header (first in row {self.empty[0]})")
        if self.has_remarks:
            notes.append(f"skipped the totals or footnotes below row {self.last_row}")
        return notes


def _scan(table: RawTable) -> _Scan:
    """Scan all rows, holding back the last few until it is clear whether they are data, totals or footnotes."""
    seen = _Scan(Survey(table.names))
    held: Batch | None = None
    broken: list[BrokenRow] = []
    for batch in table.batches():
        if held is not None:
            seen.survey.see(held)
        broken += batch.broken
        filled = without_empty_rows(batch) if table.is_sheet else batch
        if filled is not batch:
            seen.empty += np.setdiff1d(batch.rows, filled.rows, assume_unique=True).tolist()
        seen.rows = max([seen.rows, *batch.rows[-1:].tolist(), *(row.row for row in batch.broken[-1:])])
        rest = max(0, len(filled.rows) - LAST_ROWS)
        seen.survey.see(part_of(filled, 0, rest))
        if rest or held is None or len(filled.rows):
            held = part_of(filled, rest)
    seen.last_row = seen.rows
    if held is not None:
        if table.is_sheet:
            remarks = {row.row for row in broken if row.is_remark}
            seen.last_row = last_row(seen.rows, held, set(seen.empty), remarks)
        seen.has_remarks = not set(range(seen.last_row + 1, seen.rows + 1)) <= set(seen.empty)
        seen.survey.see(part_of(held, 0, int(np.searchsorted(held.rows, seen.last_row, "right"))))
    seen.broken = broken[0] if broken and broken[0].row <= seen.last_row else None
    seen.count = seen.last_row - sum(row <= seen.last_row for row in seen.empty)
    return seen


def _batches(
    table: RawTable, notations: Mapping[str, Notation], names: Mapping[str, str], seen: _Scan
) -> Iterator[Batch]:
    places = [table.names.index(name) for name in names]
    batches = table.batches()
    # A table without rows still has its columns.
    nothing = pa.RecordBatch.from_arrays([pa.array([], pa.string()) for _ in table.names], names=table.names)
    first = next(batches, Batch(np.empty(0, np.int64), nothing, (), 0))
    for batch in chain([first], batches):
        filled = without_empty_rows(batch) if table.is_sheet else batch
        filled = part_of(filled, 0, int(np.searchsorted(filled.rows, seen.last_row, "right")))
        columns = [
            to_standard_form(filled.cells.column(place), notations[name])
            for place, name in zip(places, names, strict=True)
        ]
        yield replace(
            filled,
            cells=pa.RecordBatch.from_arrays(columns, names=list(names.values())),
            broken=tuple(row for row in batch.broken if row.row <= seen.last_row),
        )
