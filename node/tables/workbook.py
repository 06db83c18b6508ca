"""Reads one sheet of an Excel workbook: the one that the user named, or the first visible one with a table."""

from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import cache, partial
from itertools import takewhile

import numpy as np
import pyarrow as pa
from openpyxl.utils.datetime import MAC_EPOCH

from node.base.file_limits import CELLS, TEXT, require_row_size
from node.base.messages import Message
from node.tables.cache import cached
from node.tables.errors import TableError, reporting_limits
from node.tables.layout import SAMPLE_ROWS, Layout, find_layout
from node.tables.normalization import BLANKS
from node.tables.raw import BATCH_BYTES, BATCH_CELLS, Batch, Numbers, RawTable, listed, with_floats
from node.tables.read_as import ReadAs
from node.tables.sources import TableSource
from node.tables.xlsx.archive import MALFORMED, Archive
from node.tables.xlsx.areas import Area
from node.tables.xlsx.book import Book, Row, Sheet, read_book
from node.tables.xlsx.captions import totals_without_patients
from node.tables.xlsx.marks import Marks, with_merged
from node.tables.xlsx.scan import ScannedSheet, scan_sheet
from node.tables.xlsx.selection import Selection, hidden_notes, select_cells, without_rows


def read_workbook(source: TableSource, read_as: ReadAs) -> RawTable:
    """Open a sheet of a workbook. Raises `TableError`."""
    choice = read_as.sheet, read_as.has_legacy_layout
    measured: dict[str, tuple[int, int]] = cached(source, ("parts", choice), dict)
    opened = partial(_opened, source, measured, is_legacy=read_as.has_legacy_layout)
    with opened() as archive:
        scanned = cached(source, ("sheet", choice), lambda: _scan(source, archive, read_as), ScannedSheet.size_bytes)
        book, sheet, marks = scanned.book, scanned.sheet, scanned.marks
        if marks.captions and not read_as.has_legacy_layout:
            totals = totals_without_patients(marks, scanned.rows(archive), is_cellwise=read_as.is_cellwise)
            marks = replace(marks, totals=totals)
        selection = select_cells(archive, sheet, marks, read_as)
        _require_readable(source, book, selection.first_cell(marks.without_result), read_as)
        sample = _sample(source, selection.rows(scanned.rows(archive)), selection.merged)
    width = max((column + 1 for _, cells in sample for column in cells), default=0)
    records = [[""] * width] * SAMPLE_ROWS
    for number, cells in sample:
        if number not in selection.totals:
            records[number - 1] = [cells.get(column, "") for column in range(width)]
    layout = find_layout(records, source.name, read_as=read_as)
    size = max(1, min(1 << 13, BATCH_CELLS // width))
    hidden = selection.numbers(marks.hidden, layout.first_row_index)
    skipped = {number for number in selection.totals if number > layout.first_row_index}
    if read_as.visible_only:
        skipped |= hidden | selection.numbers(marks.hidden_empty, layout.first_row_index)

    def rows() -> Iterator[Row]:
        with opened() as archive:
            filled = _filled(selection.rows(scanned.rows(archive)), width)
            complete = with_merged(filled, [each for each in selection.merged if each.column < width])
            for number, cells in without_rows(_limited(complete, source.size_bytes, width, size), sorted(skipped)):
                if number > layout.first_row_index:
                    yield number - layout.first_row_index, cells

    @cache
    def require_within_limits() -> None:
        """Building the batches would also enforce them, but takes much longer."""
        if _may_exceed_limits(source, book, marks, width):
            deque(rows(), maxlen=0)

    def batches() -> Iterator[Batch]:
        require_within_limits()
        yield from _batches(rows(), layout.names, size)

    notes = [*_sheet_notes(book, sheet, marks, selection, read_as), *_merged_notes(selection.merged, layout, width)]
    return RawTable(
        layout.names,
        batches,
        (*notes, *hidden_notes(len(hidden), read_as), *layout.notes),
        is_hand_editable=True,
        unnamed=layout.unnamed,
        index_column=layout.index_column,
        summary_rows=_summary_rows(selection, marks, layout, skipped),
        lines=partial(_sheet_rows, selection, layout, skipped),
    )


def _scan(source: TableSource, archive: Archive, read_as: ReadAs) -> ScannedSheet:
    book = read_book(archive, is_legacy=read_as.has_legacy_layout)
    return scan_sheet(archive, book, _find_sheet(source, archive, book, read_as.sheet))


def _sheet_rows(selection: Selection, layout: Layout, skipped: set[int], numbers: Numbers) -> Numbers:
    """See `RawTable.lines`. It reverses the numbering of `without_rows`."""
    numbers = numbers + layout.first_row_index
    successors = np.array(sorted(skipped), np.int64) - np.arange(len(skipped))
    skipped_above = np.searchsorted(successors, numbers, "right")
    return numbers + skipped_above + selection.area.first - 1


def _summary_rows(selection: Selection, marks: Marks, layout: Layout, skipped: set[int]) -> dict[int, int]:
    """See `RawTable.summary_rows`."""
    ascending = sorted(skipped)
    numbers = selection.numbers(selection.summary_rows(marks), layout.first_row_index) - skipped
    return {
        number - bisect_left(ascending, number) - layout.first_row_index: number + selection.area.first - 1
        for number in sorted(numbers)
    }


def _require_readable(source: TableSource, book: Book, uncalculated: str | None, read_as: ReadAs) -> None:
    if read_as.excel_dates and book.epoch == MAC_EPOCH:
        raise TableError(
            Message.of(
                "{file} counts days from 1904, so excel-date would give dates that are four years early: "
                "format the column as a date in Excel instead",
                file=source.name,
            )
        )
    # `layout=0.5` overlooks some of these formulas, and reads them as missing values.
    if uncalculated is not None and not read_as.has_legacy_layout:
        raise TableError(
            Message.of(
                "{file}, cell {cell} has a formula with no saved result: open the file in a spreadsheet "
                "program and save it there",
                file=source.name,
                cell=uncalculated,
            )
        )


def _may_exceed_limits(source: TableSource, book: Book, marks: Marks, width: int) -> bool:
    cells = width * marks.used.last
    characters = cells * max(marks.characters_max, max(map(len, book.strings), default=0))
    return cells > CELLS.limit(source.size_bytes) or characters > TEXT.limit(source.size_bytes)


def _sheet_notes(book: Book, sheet: Sheet, marks: Marks, selection: Selection, read_as: ReadAs) -> list[str]:
    notes = []
    if book.needs_calculation and (zero := selection.first_cell(marks.zero_results)):
        notes.append(
            Message.finding(
                "formulas-uncalculated",
                "formulas such as that in cell {cell} are read as 0, but were probably never calculated: open the file "
                "in Excel, and save it there",
                cell=zero,
            )
        )
    if len(book.sheets) > 1 and read_as.sheet is None:
        notes.append(
            Message.finding(
                "sheet-chosen",
                "reading sheet {sheet!r}, and not {others}: use {option} to choose another",
                sheet=sheet.name,
                others=listed([repr(other.name) for other in book.sheets if other.name != sheet.name], "sheets"),
                option=Message.option("--read-as sheet=NAME"),
            )
        )
    return [*notes, *selection.notes]


def _merged_notes(merged: Sequence[Area], layout: Layout, width: int) -> list[str]:
    notes = []
    if any(each.last > each.first > layout.header_index + 1 for each in merged):
        notes.append(
            Message.finding("cells-merged", "the value of a merged cell is repeated in each row that it spans")
        )
    if any(each.first > layout.header_index + 1 and each.column < min(each.last_column, width - 1) for each in merged):
        notes.append(
            Message.finding(
                "cells-merged",
                "a cell that is merged across columns has its value in the first; the others are missing",
            )
        )
    return notes


@contextmanager
def _opened(source: TableSource, measured: dict[str, tuple[int, int]], *, is_legacy: bool) -> Iterator[Archive]:
    with source.open() as file, reporting_limits(source.name):
        try:
            yield Archive(file, source.size_bytes, measured, is_legacy=is_legacy)
        except (*MALFORMED, OSError) as error:
            raise TableError(
                Message.of(
                    "{file} is not a readable Excel workbook: save it again as .xlsx, or unpack it if it is a ZIP file",
                    file=source.name,
                )
            ) from error


def _find_sheet(source: TableSource, archive: Archive, book: Book, name: str | None) -> Sheet:
    names = [sheet.name for sheet in book.sheets]
    if not names or (name is not None and name not in names):
        wanted = name or "with cells"
        raise TableError(
            Message.of(
                "{file} has no sheet {sheet}; its sheets are: {sheets}",
                file=source.name,
                sheet=repr(wanted),
                sheets=", ".join(names),
            )
        )
    if name is not None:
        return book.sheets[names.index(name)]
    visible = [sheet for sheet in book.sheets if sheet.is_visible] or book.sheets

    @cache
    def has_columns(part: str) -> bool:
        return sum(len(cells) > 1 for _, cells in _sample(source, book.rows(archive.elements(part)), ())) > 1

    # The first sheet may be a description of the others.
    return next((sheet for sheet in visible if len(visible) == 1 or has_columns(sheet.part)), visible[0])


def _sample(source: TableSource, rows: Iterable[Row], merged: Sequence[Area]) -> list[Row]:
    """The first rows, with trimmed cells and without blank ones."""
    first = takewhile(lambda row: row[0] <= SAMPLE_ROWS, with_merged(rows, merged))
    # Many cells may share one long text.
    trimmed = cache(lambda text: text.strip(BLANKS))
    return [
        (number, {column: trimmed(text) for column, text in cells.items() if trimmed(text)})
        for number, cells in _limited(first, source.size_bytes, 0, 0)
    ]


def _filled(rows: Iterable[Row], width: int) -> Iterator[Row]:
    """The rows with a value in the table's columns, and then the table's last row if that is empty.

    Empty rows right below the last value belong to the table: in a single column, they are missing values. A cell that
    is formatted further down doesn't extend it.
    """
    last_filled = end = 0
    for number, cells in rows:
        if cells and max(cells) >= width:
            cells = {column: text for column, text in cells.items() if column < width}
        if cells:
            last_filled = end = number
            yield number, cells
        elif number == end + 1:
            end = number
    if end > last_filled:
        yield end, {}


def _limited(rows: Iterable[Row], file_bytes: int, width: int, size: int) -> Iterator[Row]:
    """Raises `OversizedError`. A run of empty rows counts as at most `size` rows, because it takes only one batch."""
    cells_max, text_max = CELLS.limit(file_bytes), TEXT.limit(file_bytes)
    previous = cell_count = characters = 0
    for number, cells in rows:
        require_row_size(row_characters := sum(map(len, cells.values())))
        cell_count += width * min(number - previous, size)
        characters += row_characters
        if cell_count > cells_max or characters > text_max:
            CELLS.require(cell_count, file_bytes)
            TEXT.require(characters, file_bytes)
        previous = number
        yield number, cells


def _batches(rows: Iterable[Row], names: tuple[str, ...], size: int) -> Iterator[Batch]:
    """Batches of at most `size` rows, or of any number of empty rows."""
    chunk: list[Row] = []
    done = characters = 0
    for number, cells in rows:
        if chunk and (number > done + size or characters > BATCH_BYTES):
            yield _batch(names, done, chunk[-1][0], chunk)
            done, chunk, characters = chunk[-1][0], [], 0
        if number > done + size:
            yield _batch(names, done, number - 1, [])
            done = number - 1
        chunk.append((number, cells))
        characters += sum(map(len, cells.values()))
    if chunk:
        yield _batch(names, done, chunk[-1][0], chunk)


def _batch(names: tuple[str, ...], done: int, last: int, rows: Sequence[Row]) -> Batch:
    """The rows after `done` up to `last`. Those that are not in `rows` are empty."""
    columns = [pa.nulls(last - done, pa.string())] * len(names)
    floats = frozenset[str]()
    if rows:
        texts: list[list[str | None]] = [[None] * (last - done) for _ in names]
        for number, cells in rows:
            for column, text in cells.items():
                texts[column][number - done - 1] = text or None
        columns = [pa.array(column, pa.string()) for column in texts]
        floats = with_floats(names, texts)
    numbers = np.arange(done + 1, last + 1, dtype=np.int64)
    return Batch(numbers, pa.RecordBatch.from_arrays(columns, names=names), (), 0, floats)
