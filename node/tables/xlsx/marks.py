"""Finds merged cells and formulas without results in a sheet's XML. A search is much faster than parsing."""

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from openpyxl.utils.cell import column_index_from_string

from node.base.file_limits import MERGED_RANGES_MAX, OversizedError
from node.tables.errors import TableError
from node.tables.xlsx.book import Row, require_in_sheet

_OVERLAP_BYTES = 1 << 14
"""Longer than any formula: Excel's have at most 8,192 characters."""
_MERGED = re.compile(rb'<mergeCell ref="([A-Z]{1,3})([0-9]{1,18}):[A-Z]+([0-9]{1,18})"')
_HIGH_ROW = re.compile(rb'<row r="([0-9]{7,18})"')
_WITHOUT_RESULT = re.compile(
    # An empty text as a result is written as t="str".
    rb'<c r="([A-Z]+[0-9]+)"(?:(?! t="str")[^<>])*+><f(?:[^<>]*/>|[^<>]*>[^<]*</f>)(?:<v ?/>|<v></v>)?</c>'
)


@dataclass(frozen=True, slots=True)
class Merged:
    """Cells of one column that are merged over several rows, counted from 1."""

    column: int
    """From 0."""
    first: int
    last: int


def find_merged(name: str, pieces: Iterable[bytes]) -> list[Merged]:
    """Scan a sheet's XML. Raises `TableError` for a formula with no cached result, and `OversizedError`."""
    ranges: set[tuple[bytes, bytes, bytes]] = set()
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
        Merged(column_index_from_string(column.decode()) - 1, int(first), int(last))
        for column, first, last in sorted(ranges)
        if int(last) > int(first)
    ]


def with_merged(rows: Iterable[Row], merged: Sequence[Merged]) -> Iterator[Row]:
    """Repeat the first cell of each range in its other rows, up to the last of `rows`. An empty cell repeats as ""."""
    if not merged:
        yield from rows
        return
    starting, ending = defaultdict(list), defaultdict(list)
    for each in merged:
        starting[each.first].append(each.column)
        ending[each.last].append(each.column)
    repeated: dict[int, str] = {}
    previous = 0
    for stored, stored_cells in rows:
        for number in range(previous + 1, stored + 1):
            cells = (stored_cells if number == stored else {}) | repeated
            if cells or number == stored:
                yield number, cells
            for column in ending.get(number, ()):
                repeated.pop(column, None)
            for column in starting.get(number, ()):
                repeated[column] = cells.get(column, "")
        previous = stored
