"""Parses a sheet once, for both its marks and its rows, if those fit in memory."""

from collections import deque
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from node.base.file_limits import OversizedError
from node.tables.xlsx.archive import MALFORMED, Archive
from node.tables.xlsx.book import Book, Row, Sheet
from node.tables.xlsx.marks import Marks, marking

KEPT_BYTES_MAX: Final = 64 << 20
KEPT_TAGS_MAX: Final = 4_000_000
"""A cell with a value has at least four tags."""
_CELL_BYTES: Final = 100
"""The memory of a cell or a shared string, apart from its characters."""


@dataclass(frozen=True, slots=True)
class ScannedSheet:
    """Several readers may share it, so none may change its marks or rows."""

    book: Book
    sheet: Sheet
    marks: Marks
    kept: Sequence[Row] | None

    def rows(self, archive: Archive) -> Iterator[Row]:
        """See `Book.rows`."""
        if self.kept is None:
            return self.book.rows(archive.elements(self.sheet.part))
        return iter(self.kept)

    def size_bytes(self) -> int:
        """An estimate of the memory that its rows and the shared strings take."""
        texts: list[Collection[str]] = [self.book.strings, *(cells.values() for _, cells in self.kept or ())]
        return sum(_CELL_BYTES * len(own) + sum(map(len, own)) for own in texts)


def scan_sheet(archive: Archive, book: Book, sheet: Sheet) -> ScannedSheet:
    """Raises `OversizedError`, and one of `archive.MALFORMED`."""
    size_bytes, tags = archive.admit(sheet.part)
    if size_bytes <= KEPT_BYTES_MAX and tags <= KEPT_TAGS_MAX:
        # An unreadable cell is an error only for a reader that gets to it.
        with suppress(OversizedError, OverflowError, *MALFORMED):
            marks = Marks()
            elements = marking(archive.elements(sheet.part), marks)
            rows = list(book.rows(elements))
            deque(elements, maxlen=0)
            return ScannedSheet(book, sheet, marks, rows)
    marks = Marks()
    deque(marking(archive.elements(sheet.part), marks), maxlen=0)
    return ScannedSheet(book, sheet, marks, None)
