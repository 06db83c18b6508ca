"""Finds what must be known before a sheet's cells are read: merged cells, hidden rows, formulas and tables."""

from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence, Sized
from dataclasses import dataclass, field

import numpy as np

from node.base.file_limits import MERGED_RANGES_MAX, SHEET_COLUMNS_MAX, SHEET_TABLES_MAX, OversizedError
from node.tables.xlsx.archive import Element
from node.tables.xlsx.areas import Area, parse_area
from node.tables.xlsx.book import Row, column_number, is_true, link_of, require_in_sheet, row_number
from node.tables.xlsx.totals import is_summary, is_total

_FIRST_CELL = Area(0, 0, 1, 1)
_Formula = tuple[int, str, str]
"""(the column, the formula, its saved result)."""


@dataclass(slots=True)
class _Cells:
    """The cells of a row that have a value or a formula."""

    columns: list[int] = field(default_factory=list)
    formulas: list[_Formula] = field(default_factory=list)
    numbers: int = 0
    """How many are typed numbers or dates."""
    text_column: int | None = None
    """That of the last other typed cell."""


@dataclass(slots=True)
class Marks:
    """Rows are counted from 1, and columns from 0. A position is row * `SHEET_COLUMNS_MAX` + column."""

    merged: set[Area] = field(default_factory=set)
    hidden: list[int] = field(default_factory=list)
    """The hidden rows that have values."""
    hidden_empty: list[int] = field(default_factory=list)
    totals: dict[int, int] = field(default_factory=dict)
    """For each row that has a total of its column and no data, that column."""
    captions: dict[int, int] = field(default_factory=dict)
    """For each of those rows that has a typed text, its column."""
    summaries: array[int] = field(default_factory=lambda: array("q"))
    """The positions of the formulas over other rows of their columns. A patient's row may have one too."""
    without_result: array[int] = field(default_factory=lambda: array("q"))
    """The positions of the formulas with no saved result."""
    zero_results: array[int] = field(default_factory=lambda: array("q"))
    """Those of the formulas with the result 0, which programs that cannot calculate write for all."""
    table_links: list[str] = field(default_factory=list)
    """The relationship ids of the sheet's tables."""
    values: int = 0
    """The number of cells with a value."""
    used: Area = _FIRST_CELL
    """The smallest area that has them all."""
    characters_max: int = 0
    """The length of the longest text in the sheet's own part."""

    def add_row(self, number: int, row: _Cells, *, is_hidden: bool) -> None:
        """Take a row that has values."""
        columns = row.columns
        used = self.used if self.values else Area(columns[0], columns[0], number, number)
        self.used = Area(min(used.column, *columns), max(used.last_column, *columns), used.first, number)
        self.values += len(columns)
        if is_hidden:
            self.hidden.append(number)
        for column, _, result in row.formulas:
            if not result:
                self.without_result.append(number * SHEET_COLUMNS_MAX + column)
            elif result == "0":
                self.zero_results.append(number * SHEET_COLUMNS_MAX + column)
        if row.formulas:
            self._add_summaries(number, row)

    def _add_summaries(self, number: int, row: _Cells) -> None:
        """Only the row's own cells decide, so that no row of a private study can remove another."""
        # A formula that was filled in from its neighbour is stored without a text.
        others = len(row.columns) - sum(not formula for _, formula, _ in row.formulas)
        summaries = [(column, formula) for column, formula, _ in row.formulas if is_summary(formula, number, column)]
        self.summaries.extend(number * SHEET_COLUMNS_MAX + column for column, _ in summaries)
        totals = [column for column, formula in summaries if is_total(formula, number, column)]
        has_only_caption = others - len(summaries) <= 1 and not row.numbers
        if totals and has_only_caption:
            self.totals[number] = totals[0]
            if row.text_column is not None:
                self.captions[number] = row.text_column


def marking(elements: Iterator[Element], marks: Marks) -> Iterator[Element]:
    """Yield the elements of a sheet's rows. Once they are exhausted, `marks` has those of the whole sheet.

    Raises `OversizedError`, and one of `archive.MALFORMED`.
    """
    yield from _marking_rows(elements, marks)
    for parent, name, attributes, _ in elements:
        if (parent, name) == ("mergeCells", "mergeCell"):
            area = parse_area(attributes.get("ref", ""))
            if area is not None and area.first <= area.last and area.size > 1:
                marks.merged.add(area)
                require_few_merged(marks.merged)
        elif (parent, name) == ("tableParts", "tablePart"):
            marks.table_links.append(link_of(attributes))
            if len(marks.table_links) > SHEET_TABLES_MAX:
                raise OversizedError(SHEET_TABLES_MAX, "tables in a sheet", "copy the table to a workbook of its own")


def require_few_merged(ranges: Sized) -> None:
    """Raises `OversizedError`."""
    if len(ranges) > MERGED_RANGES_MAX:
        raise OversizedError(MERGED_RANGES_MAX, "merged ranges", "save the sheet as CSV")


def _marking_rows(elements: Iterator[Element], marks: Marks) -> Iterator[Element]:
    row = _Cells()
    formula: str | None = None
    number = column = characters = 0
    value = ""
    for element in elements:
        parent, name, attributes, text = element
        if name == "v" or name == "t":
            value = text or value
            characters += len(text)
        elif name == "c":
            column = column_number(attributes.get("r"), column)
            if value or formula is not None:
                row.columns.append(column - 1)
                if len(row.columns) > SHEET_COLUMNS_MAX:
                    require_in_sheet(column=len(row.columns))
            if formula is not None:
                # An empty text as a result has the type "str".
                is_text = attributes.get("t") in ("str", "inlineStr")
                row.formulas.append((column - 1, formula, "text" if is_text else value.strip()))
            elif value and attributes.get("t", "n") in ("n", "d"):
                row.numbers += 1
            elif value:
                row.text_column = column - 1
            if characters > marks.characters_max:
                marks.characters_max = characters
            value, formula, characters = "", None, 0
        elif name == "f" and parent == "c":
            formula = text
        elif name == "row":
            number = row_number(attributes.get("r"), number)
            is_hidden = is_true(attributes.get("hidden"))
            if row.columns:
                marks.add_row(number, row, is_hidden=is_hidden)
            elif is_hidden:
                marks.hidden_empty.append(number)
            row, column = _Cells(), 0
        elif name == "sheetData":
            return
        yield element


def with_merged(rows: Iterable[Row], merged: Sequence[Area]) -> Iterator[Row]:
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
