"""Finds merged cells and formulas without results in a sheet's XML. A search is much faster than parsing."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from openpyxl.utils.cell import column_index_from_string

from node.base.file_limits import MERGED_RANGES_MAX, SHEET_COLUMNS_MAX, OversizedError
from node.tables.errors import TableError
from node.tables.xlsx.book import Row, require_in_sheet

_OVERLAP_BYTES = 1 << 14
"""Longer than any formula: Excel's have at most 8,192 characters."""
_MERGED = re.compile(rb'<mergeCell ref="([A-Z]{1,3})([0-9]{1,18}):([A-Z]{1,3})([0-9]{1,18})"')
_HIGH_ROW = re.compile(rb'<row r="([0-9]{7,18})"')
_WITHOUT_RESULT = re.compile(
    # An empty text as a result is written as t="str".
    rb'<c r="([A-Z]+[0-9]+)"(?:(?! t="str")[^<>])*+><f(?:[^<>]*/>|[^<>]*>[^<]*</f>)(?:<v ?/>|<v></v>)?</c>'
)
_ZERO_RESULT = re.compile(rb'<c r="([A-Z]+[0-9]+)"[^<>]*+><f(?:[^<>]*/>|[^<>]*>[^<]*</f>)<v>0</v>')


@dataclass(frozen=True, slots=True)
class Merged:
    """A range of merged cells. Columns are counted from 0, and rows from 1."""

    column: int
    last_column: int
    first: int
    last: int


def find_merged(name: str, pieces: Iterable[bytes]) -> list[Merged]:
    """Scan a sheet's XML. Raises `TableError` for a formula with no cached result, and `OversizedError`."""
    ranges: set[tuple[bytes, ...]] = set()
    text = b""
    for piece in pieces:
        # The pieces overlap, so that no match is cut in two.
        text = text[-_OVERLAP_BYTES:] + piece
        if b"<f" in text and (formula := _WITHOUT_RESULT.search(text)) is not None:
            raise TableError(
                f"{name}, cell {formula[1].decode()} has a formula with no saved result: open the file in a "
                "spreadsheet program and save it there"
            )
        # The parser would find such a row too, but only after a million others.
        require_in_sheet(row=max(map(int, _HIGH_ROW.findall(text)), default=1))
        ranges.update(_MERGED.findall(text))
        if len(ranges) > MERGED_RANGES_MAX:
            raise OversizedError(MERGED_RANGES_MAX, "merged ranges", "save the sheet as CSV")
    return [
        Merged(_column(column), _column(last_column), int(first), int(last))
        for column, first, last_column, last in sorted(ranges)
        if int(last) >= int(first)
    ]


def first_zero_formula(pieces: Iterable[bytes]) -> str | None:
    """The first cell whose formula has the saved result 0, which programs that cannot calculate write for all."""
    text = b""
    for piece in pieces:
        text = text[-_OVERLAP_BYTES:] + piece
        if b"<f" in text and (formula := _ZERO_RESULT.search(text)):
            return formula[1].decode()
    return None


def _column(letters: bytes) -> int:
    return min(column_index_from_string(letters.decode()), SHEET_COLUMNS_MAX) - 1


def with_merged(rows: Iterable[Row], merged: Sequence[Merged]) -> Iterator[Row]:
    """Repeat the first cell of each range in its other rows, up to the last of `rows`. An empty cell repeats as "".

    The range's other columns are empty. LibreOffice can keep the values that merging has hidden there.
    """
    if not merged:
        yield from rows
        return
    starting, ending = defaultdict(list), defaultdict(list)
    for each in merged:
        starting[each.first].append(each)
        ending[each.last].append(each)
    repeated: dict[int, str] = {}
    is_hidden = np.zeros(SHEET_COLUMNS_MAX, bool)
    previous = wide = 0
    for stored, stored_cells in rows:
        for number in range(previous + 1, stored + 1):
            for each in starting.get(number, ()):
                is_hidden[each.column + 1 : each.last_column + 1] = True
                wide += each.last_column > each.column
            cells = stored_cells if number == stored else {}
            cells = ({at: text for at, text in cells.items() if not is_hidden[at]} if wide else cells) | repeated
            if cells or number == stored:
                yield number, cells
            for each in starting.get(number, ()):
                repeated[each.column] = cells.get(each.column, "")
            for each in ending.get(number, ()):
                repeated.pop(each.column, None)
                is_hidden[each.column + 1 : each.last_column + 1] = False
                wide -= each.last_column > each.column
        previous = stored
