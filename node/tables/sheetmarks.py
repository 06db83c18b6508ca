"""Finds merged cells and formulas without results in a sheet's XML, which openpyxl doesn't report when streaming."""

import re
import zipfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from openpyxl.utils.cell import range_boundaries

from node.tables.errors import TableError
from node.tables.sources import TableSource

_PIECE_BYTES = 1 << 20
_OVERLAP_BYTES = 1 << 14
"""Longer than any formula: Excel's have at most 8,192 characters."""
_MERGED_MAX = 100_000
_MERGED = re.compile(rb'<mergeCell ref="([A-Z]+[0-9]+:[A-Z]+[0-9]+)"')
_WITHOUT_RESULT = re.compile(
    # An empty text as a result is written as t="str".
    rb'<c r="([A-Z]+[0-9]+)"(?:(?! t="str")[^>])*><f(?:[^>]*/>|[^>]*>[^<]*</f>)(?:<v ?/>|<v></v>)?</c>'
)


@dataclass(frozen=True, slots=True)
class Merged:
    """Cells of one column that are merged over several rows, counted from 1."""

    column: int
    """From 0."""
    first: int
    last: int


@dataclass(frozen=True, slots=True)
class SheetMarks:
    """The merged cells of a sheet."""

    merged: tuple[Merged, ...] = ()

    def filler(self) -> Callable[[int, list[str | None]], list[str | None]]:
        """A function that fills merged cells with the value of their first row.

        Call it with each row's number and cells, in order.
        """
        by_first_row: dict[int, list[Merged]] = defaultdict(list)
        for merged in self.merged:
            by_first_row[merged.first].append(merged)
        active: dict[int, tuple[int, str | None]] = {}

        def filled(number: int, row: list[str | None]) -> list[str | None]:
            for column, (last, value) in list(active.items()):
                if number > last:
                    del active[column]
                else:
                    row += [None] * (column + 1 - len(row))
                    row[column] = value
            for merged in by_first_row.get(number, ()):
                if merged.column < len(row):
                    active[merged.column] = merged.last, row[merged.column]
            return row

        return filled


def find_marks(source: TableSource, sheet: Any) -> SheetMarks:
    """Scan the sheet. Raises `TableError` for a formula with no cached result."""
    ranges: set[bytes] = set()
    for text in _pieces(source, sheet):
        if (formula := _WITHOUT_RESULT.search(text)) is not None:
            raise TableError(
                f"{source.name}, cell {formula[1].decode()} has a formula with no saved result: open the file in a "
                "spreadsheet program and save it there"
            )
        ranges.update(_MERGED.findall(text))
        if len(ranges) > _MERGED_MAX:
            raise TableError(f"{source.name} has more than {_MERGED_MAX} merged cells: save the sheet as CSV")
    merged = []
    for cells in ranges:
        bounds: Any = range_boundaries(cells.decode())
        column, first, _, last = bounds
        if last > first:
            merged.append(Merged(column - 1, first, last))
    return SheetMarks(tuple(merged))


def _pieces(source: TableSource, sheet: Any) -> Iterator[bytes]:
    """The sheet's XML in pieces that overlap, so that no match is cut in two."""
    end = b""
    with source.open() as file, zipfile.ZipFile(file) as archive, archive.open(sheet._worksheet_path) as member:
        while piece := member.read(_PIECE_BYTES):
            yield end + piece
            end = (end + piece)[-_OVERLAP_BYTES:]
