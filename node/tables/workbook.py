"""Reads one sheet of an Excel workbook: the one that the user named, or the first visible one with a table."""

import datetime
import warnings
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Any

from openpyxl import load_workbook
from openpyxl.utils.exceptions import InvalidFileException

from node.tables.errors import TableError
from node.tables.excel import unescape_text
from node.tables.layout import SAMPLE_ROWS, find_layout
from node.tables.normalization import BLANKS
from node.tables.raw import BATCH_CELLS, Batch, BrokenRows, RawTable, text_batch
from node.tables.read_as import ReadAs
from node.tables.sheetmarks import SheetMarks, find_marks
from node.tables.sources import TableSource

_BROKEN = (InvalidFileException, zipfile.BadZipFile, LookupError, ValueError, OSError, AttributeError, SyntaxError)
"""What openpyxl raises for an unreadable file; `SyntaxError` comes from its XML parser."""


def read_workbook(source: TableSource, read_as: ReadAs) -> RawTable:
    """Open a sheet of a workbook. Raises `TableError`."""
    with _opened(source) as book:
        sheet = _find_sheet(source, book, read_as.sheet)
        has_other_sheets = len(book.worksheets) > 1
        marks = find_marks(source, sheet)
        records = _sample(sheet, marks)
    name = sheet.title
    width = max((at for record in records for at, text in enumerate(record, 1) if text), default=0)
    layout = find_layout([(record + [""] * width)[:width] for record in records], source.name)
    names = layout.names

    def batches() -> Iterator[Batch]:
        size = max(1, min(1 << 13, BATCH_CELLS // len(names)))
        nothing_broken = BrokenRows(source.name)
        with _opened(source) as book:
            rows = islice(_texts(book[name], marks), layout.first_row_index, None)
            first = 1
            while chunk := list(islice(rows, size)):
                padded = ((row + [None] * width)[:width] for row in chunk)
                columns = [list(column) for column in zip(*padded, strict=True)]
                numbers = list(range(first, first + len(chunk)))
                first += len(chunk)
                yield text_batch(names, numbers, columns, nothing_broken, 0)

    notes = [f"reading sheet {name!r}: use --read-as sheet=NAME to choose another"] if has_other_sheets else []
    if any(merged.first > layout.header_index + 1 for merged in marks.merged):
        notes.append("the value of a merged cell is repeated in each row that it spans")
    return RawTable(
        names,
        batches,
        (*notes, *layout.notes),
        is_hand_editable=True,
        unnamed=layout.unnamed,
        index_column=layout.index_column,
    )


@contextmanager
def _opened(source: TableSource) -> Iterator[Any]:
    with source.open() as file, warnings.catch_warnings():
        # openpyxl warns about styles and extensions that do not affect the cells.
        warnings.simplefilter("ignore")
        try:
            book = load_workbook(file, read_only=True, data_only=True)
        except _BROKEN as error:
            raise TableError(
                f"{source.name} is not a readable Excel workbook: save it again as .xlsx, or "
                "unpack it if it is a ZIP file"
            ) from error
        try:
            for sheet in book.worksheets:
                # Some programs write a wrong sheet size, which would hide cells.
                sheet.reset_dimensions()
            yield book
        finally:
            book.close()


def _find_sheet(source: TableSource, book: Any, name: str | None) -> Any:
    names = [sheet.title for sheet in book.worksheets]
    if not names or (name is not None and name not in names):
        raise TableError(f"{source.name} has no sheet {name or 'with cells'!r}; its sheets are: {', '.join(names)}")
    if name is not None:
        return book[name]
    visible = [sheet for sheet in book.worksheets if sheet.sheet_state == "visible"] or book.worksheets
    # The first sheet may be a description of the others.
    return next((sheet for sheet in visible if len(visible) == 1 or _has_columns(sheet)), visible[0])


def _has_columns(sheet: Any) -> bool:
    return sum(sum(map(bool, record)) > 1 for record in _sample(sheet, SheetMarks())) > 1


def _sample(sheet: Any, marks: SheetMarks) -> list[list[str]]:
    return [[(text or "").strip(BLANKS) for text in row] for row in islice(_texts(sheet, marks), SAMPLE_ROWS)]


def _texts(sheet: Any, marks: SheetMarks) -> Iterator[list[str | None]]:
    """The rows as texts, as they would be in a CSV file."""
    filled = marks.filler()
    for number, row in enumerate(sheet.iter_rows(values_only=True), 1):
        yield filled(number, [_text(value) for value in row])


def _text(value: Any) -> str | None:
    match value:
        case None | "":
            return None
        case str():
            return unescape_text(value)
        case bool():
            return "true" if value else "false"
        case datetime.datetime() if value.time() == datetime.time():
            return value.date().isoformat()
        case datetime.datetime():
            return value.isoformat(" ")
        case datetime.date() | datetime.time():
            return value.isoformat()
        case _:
            return str(value)
