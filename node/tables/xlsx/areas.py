"""Rectangles of cells, and the tables that a sheet declares (ECMA-376, 18.5)."""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from openpyxl.utils.cell import column_index_from_string, get_column_letter

from node.base.file_limits import SHEET_COLUMNS_MAX
from node.tables.excel import unescape_text
from node.tables.xlsx.archive import Archive
from node.tables.xlsx.book import Row, Sheet, relationships

_TOTALS_ROWS_MAX: Final = 100
"""Excel writes at most one."""
_CELL: Final = r"\$?([A-Za-z]{1,3})\$?([0-9]{1,18})"
_RANGE: Final = re.compile(f"{_CELL}(?::{_CELL})?")


@dataclass(frozen=True, slots=True, order=True)
class Area:
    """A range of cells. Columns are counted from 0, and rows from 1."""

    column: int
    last_column: int
    first: int
    last: int

    def __str__(self) -> str:
        return f"{cell_name(self.first, self.column)}:{cell_name(self.last, self.last_column)}"

    @property
    def size(self) -> int:
        return (self.last - self.first + 1) * (self.last_column - self.column + 1)

    def has(self, row: int, column: int) -> bool:
        return self.first <= row <= self.last and self.column <= column <= self.last_column

    def within(self, outer: Area) -> Area:
        """The same cells, counted from the first cell of `outer`."""
        rows = outer.first - 1
        return Area(self.column - outer.column, self.last_column - outer.column, self.first - rows, self.last - rows)

    def crop(self, rows: Iterable[Row]) -> Iterator[Row]:
        """The cells in this area, counted from its first cell."""
        for number, cells in rows:
            if number > self.last:
                return
            if number >= self.first:
                inside = {at - self.column: text for at, text in cells.items() if self.column <= at <= self.last_column}
                yield number - self.first + 1, inside


@dataclass(frozen=True, slots=True)
class DeclaredTable:
    """What Excel calls a table, or a list object."""

    area: Area
    """Includes the header and the totals."""
    totals: range
    """The numbers of its totals rows."""
    names: tuple[str, ...] = ()
    """The names of its columns, if the sheet doesn't show them. The area then begins one row above the table."""


def parse_area(reference: str) -> Area | None:
    """The area of a reference such as A5:F15 or A5; None for anything else."""
    if (match := _RANGE.fullmatch(reference.strip())) is None:
        return None
    letters, first, last_letters, last = match.groups()
    return Area(_column(letters), _column(last_letters or letters), int(first), int(last or first))


def cell_name(row: int, column: int) -> str:
    """A reference such as A5."""
    return f"{get_column_letter(column + 1)}{row}"


def read_tables(archive: Archive, sheet: Sheet, links: Sequence[str]) -> list[DeclaredTable]:
    """The tables with these relationship ids. Raises `OversizedError`, and one of `archive.MALFORMED`."""
    targets = relationships(archive, sheet.part) if links else {}
    parts = dict.fromkeys(targets[link].part for link in links if link in targets)
    tables = (_read_table(archive, part) for part in parts if archive.has(part))
    return [table for table in tables if table is not None]


def _read_table(archive: Archive, part: str) -> DeclaredTable | None:
    names: list[str] = []
    for parent, name, attributes, _ in archive.elements(part):
        if (parent, name) == ("tableColumns", "tableColumn") and len(names) < SHEET_COLUMNS_MAX:
            names.append(unescape_text(attributes.get("name", "")))
        elif (parent, name) == ("", "table") and (area := parse_area(attributes.get("ref", ""))):
            if not 0 < area.first <= area.last or area.column > area.last_column:
                return None
            # `totalsRowShown` only says whether there has ever been such a row.
            count = min(int(attributes.get("totalsRowCount", 0)), area.last - area.first, _TOTALS_ROWS_MAX)
            totals = range(area.last - count + 1, area.last + 1)
            if int(attributes.get("headerRowCount", 1)):
                return DeclaredTable(area, totals)
            return DeclaredTable(replace(area, first=area.first - 1), totals, tuple(names))
    return None


def _column(letters: str) -> int:
    return min(column_index_from_string(letters), SHEET_COLUMNS_MAX) - 1
