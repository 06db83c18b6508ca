"""Decides which cells of a sheet are its table, from what the workbook declares and from the user's hints."""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain

from node.base.file_limits import SHEET_COLUMNS_MAX, SHEET_ROWS_MAX
from node.base.messages import Message
from node.base.read_hints import ALL_ROWS, HIDDEN_ROWS, VISIBLE_ROWS
from node.tables.errors import TableError
from node.tables.raw import listed
from node.tables.read_as import ReadAs
from node.tables.xlsx.archive import Archive
from node.tables.xlsx.areas import Area, DeclaredTable, cell_name, parse_area, read_tables
from node.tables.xlsx.book import Row, Sheet
from node.tables.xlsx.legacy import legacy_merged
from node.tables.xlsx.marks import Marks

_WHOLE_SHEET = Area(0, SHEET_COLUMNS_MAX - 1, 1, SHEET_ROWS_MAX)


@dataclass(frozen=True, slots=True)
class Selection:
    """The part of a sheet that is read. Except in `area`, positions are counted from its first cell."""

    area: Area
    names: tuple[str, ...]
    """See `DeclaredTable.names`."""
    merged: Sequence[Area]
    totals: frozenset[int]
    notes: tuple[str, ...] = ()

    def rows(self, rows: Iterable[Row]) -> Iterable[Row]:
        """The sheet's rows in the area."""
        if self.area == _WHOLE_SHEET:
            return rows
        if not self.names:
            return self.area.crop(rows)
        return chain([(1, dict(enumerate(self.names)))], (row for row in self.area.crop(rows) if row[0] > 1))

    def numbers(self, sheet_rows: Iterable[int], below: int) -> set[int]:
        """The numbers of those rows of the sheet that are data, which begins below this row."""
        numbers = (row - self.area.first + 1 for row in sheet_rows if row <= self.area.last)
        return {number for number in numbers if number > below} - self.totals

    def summary_rows(self, marks: Marks) -> set[int]:
        """The sheet's rows with a summary in the area. Formulas that fill a column, such as running ids, are data."""
        by_column = defaultdict(list)
        for position in marks.summaries:
            row, column = divmod(position, SHEET_COLUMNS_MAX)
            if self.area.has(row, column):
                by_column[column].append(row)
        height = min(self.area.last, marks.used.last) - max(self.area.first, marks.used.first) + 1
        return {row for rows in by_column.values() if 2 * len(rows) <= height for row in rows}

    def first_cell(self, positions: Iterable[int]) -> str | None:
        """The name of the first of these cells of `Marks` that is read."""
        for position in positions:
            row, column = divmod(position, SHEET_COLUMNS_MAX)
            if self.area.has(row, column) and row - self.area.first + 1 not in self.totals:
                return cell_name(row, column)
        return None


def select_cells(archive: Archive, sheet: Sheet, marks: Marks, read_as: ReadAs) -> Selection:
    """Raises `TableError`, `OversizedError`, and one of `archive.MALFORMED`."""
    if read_as.has_legacy_layout and read_as.cell_range is None:
        return Selection(_WHOLE_SHEET, (), legacy_merged(archive.pieces(sheet.part)), frozenset())
    tables = read_tables(archive, sheet, marks.table_links)
    chosen, notes = DeclaredTable(_WHOLE_SHEET, range(0)), []
    if read_as.cell_range is not None and (area := parse_area(read_as.cell_range)):
        chosen = next((table for table in tables if table.area == area), DeclaredTable(area, range(0)))
    elif tables:
        largest = max(tables, key=lambda table: table.area.size)
        if read_as.is_cellwise:
            _require_no_values_outside(largest, marks)
        # Smaller tables are lists of codes or summaries beside the data.
        if 2 * sum(table.area.size for table in tables) > marks.values:
            chosen, notes = largest, _range_notes(largest, tables, marks)
    area = chosen.area
    # A table beside the data shares its rows with patients.
    declared = [table.totals for table in tables if _is_as_wide(table.area, area, marks)]
    # The formulas in the totals rows of other tables say nothing about the data.
    foreign = {row for table in tables if table is not chosen for row in table.totals}
    computed = [row for row, column in marks.totals.items() if area.has(row, column) and row not in foreign]
    totals = sorted(row for row in {*chain(*declared), *computed} if area.first <= row <= area.last)
    if totals:
        numbers = listed([str(row) for row in totals], "rows")
        notes.append(Message.finding("totals-skipped", "skipped the totals in row {rows} of the sheet", rows=numbers))
    merged = [each.within(area) for each in sorted(marks.merged) if area.has(each.first, each.column)]
    return Selection(area, chosen.names, merged, frozenset(row - area.first + 1 for row in totals), tuple(notes))


def hidden_notes(count: int, read_as: ReadAs) -> list[str]:
    """What the owner should know about the rows that the sheet hides."""
    if read_as.visible_only:
        return [Message.finding("hidden-rows-skipped", "skipped the hidden rows ({count})", count=count)]
    if read_as.visible_only is not None or not count:
        return []
    warning = Message.finding(
        HIDDEN_ROWS,
        "the sheet hides {count} of its rows, as a filter does. To read only the visible rows, pass {visible}. To read "
        "all, pass {all}",
        count=count,
        visible=Message.remedy("read_as", VISIBLE_ROWS),
        all=Message.remedy("read_as", ALL_ROWS),
    )
    return [warning]


def without_rows(rows: Iterable[Row], skipped: Sequence[int]) -> Iterator[Row]:
    """The other rows, numbered as if these had been deleted. `skipped` is in ascending order."""
    for number, cells in rows:
        above = bisect_left(skipped, number)
        if above == len(skipped) or skipped[above] != number:
            yield number - above, cells


def _is_as_wide(table: Area, area: Area, marks: Marks) -> bool:
    """Whether a table has all the columns that are read."""
    column = max(area.column, marks.used.column)
    last_column = min(area.last_column, marks.used.last_column)
    return table.column <= column and table.last_column >= last_column


def _has_all_values(table: DeclaredTable, marks: Marks) -> bool:
    used = marks.used
    return table.area.has(used.first, used.column) and table.area.has(used.last, used.last_column)


def _shown_range(table: DeclaredTable) -> str:
    return str(replace(table.area, first=table.area.first + bool(table.names)))


def _require_no_values_outside(table: DeclaredTable, marks: Marks) -> None:
    """Otherwise the number of values would decide which cells are read, so one row could add or remove many."""
    if not _has_all_values(table, marks):
        raise TableError(
            Message.error(
                "range-required",
                "the sheet has values outside its Excel table in {table}, and a private study doesn't guess which "
                "cells are the data. Name them, including the header, with {option}",
                table=_shown_range(table),
                option=Message.option("--read-as range=FIRST:LAST"),
            )
        )


def _range_notes(chosen: DeclaredTable, tables: Sequence[DeclaredTable], marks: Marks) -> list[str]:
    if _has_all_values(chosen, marks):
        return []
    others = [str(table.area) for table in tables if table is not chosen]
    warning = Message.finding(
        "table-range",
        "reading only the Excel table in {table}, although the sheet has values in {used}{others}. To read other "
        "cells, pass {option}",
        table=_shown_range(chosen),
        used=str(marks.used),
        others=Message.of(" and tables in {ranges}", ranges=listed(others, "ranges")) if others else "",
        option=Message.option("--read-as range=FIRST:LAST"),
    )
    return [warning]
