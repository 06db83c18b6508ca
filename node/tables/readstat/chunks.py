"""Splits SPSS, Stata and SAS files into chunks that pyreadstat parses independently.

pyreadstat's own chunking (`row_offset`) parses everything before a chunk again, except in Stata and uncompressed SPSS
files, which takes quadratic time. So the other formats are cut into small files with the same header. This module only
finds the row boundaries. It also detects damage that pyreadstat would ignore.

Every function raises `ValueError` or `struct.error` for a damaged file.
"""

import io
import struct
import sys
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import BinaryIO

from node.base.file_limits import RECORD_BYTES_MAX, SAV_TEXT_BYTES_MAX, UNPACKED, OversizedError
from node.tables.sources import SAS_MAGIC

_READ_BYTES = 1 << 20
_SAV_HEADER_BYTES = 176
_SAV_PADDING, _SAV_END, _SAV_LITERAL = 0, 252, 253
"""Bytecodes. They come in groups of eight, followed by eight bytes for each literal."""
_XPT_RECORD_BYTES = 80
_XPT_MEMBER = b"HEADER RECORD*******MEMB"
_SAS_PAGE_TYPE, _SAS_DATA, _SAS_MIXED, _SAS_INDEX, _SAS_HAS_DELETED = 0x0F00, 0x0100, 0x0200, 0x9000, 0x0080
_SAS_TRUNCATED, _SAS_COMPRESSED = 1, 4
_SAS_COLUMN_COUNT = 0xF6F6F6F6
_SAS_SIGNATURES = frozenset({0xF7F7F7F7, _SAS_COLUMN_COUNT, 0xFFFFFC00, 0xFFFFFBFE, *range(0xFFFFFFF8, 1 << 32)})
"""How the subheaders with metadata begin. Any other subheader is a row."""


class UnsupportedFileError(ValueError):
    """An intact file that would be misread. The message says what to do."""


def header_too_large() -> OversizedError:
    """The error for a part of a header that pyreadstat refuses to allocate."""
    return OversizedError(RECORD_BYTES_MAX, "bytes in one part of the header", "export it again, or as CSV")


@dataclass(frozen=True, slots=True)
class Chunk:
    """Some rows of a complete file."""

    file: BinaryIO
    rows: int
    offset: int = 0
    """How many of the file's rows precede them."""


def by_offset(file: BinaryIO, rows: int, chunk_rows: int) -> Iterator[Chunk]:
    """Chunks of the unchanged file."""
    return (Chunk(file, min(chunk_rows, rows - start), start) for start in range(0, rows, chunk_rows))


def sav_chunks(file: BinaryIO, data_start: int, chunk_rows: int) -> Iterator[Chunk]:
    """Chunks of an SPSS file, as described in the PSPP Developers Guide, "System File Format"."""
    width = _sav_width(file)
    file.seek(0)
    header = bytearray(file.read(data_start))
    order = "<" if header[64] else ">"
    (compression,) = struct.unpack_from(f"{order}i", header, 72)
    if compression:
        pieces = _inflated(file, order) if compression == 2 else iter(lambda: file.read(_READ_BYTES), b"")
        parts = _split_bytecode(pieces, width * chunk_rows)
    else:
        blocks = iter(lambda: file.read(8 * width * chunk_rows), b"")
        parts = ((block, -(-len(block) // 8)) for block in blocks)
    header[:4] = b"$FL2"
    struct.pack_into(f"{order}i", header, 72, min(compression, 1))
    (declared,) = struct.unpack_from(f"{order}i", header, 80)
    remaining = declared if declared >= 0 else sys.maxsize
    for data, cells in parts:
        rows = min(cells // width, remaining)
        remaining -= rows
        if cells % width and remaining:
            raise ValueError("it ends within a row")
        if rows:
            struct.pack_into(f"{order}i", header, 80, rows)
            yield Chunk(io.BytesIO(header + data), rows)
        if not remaining:
            return


def sav_records(file: BinaryIO) -> Iterator[int]:
    """The type of each variable record: 0 for a number, a text's width, or -1 for the next eight bytes of a text.

    Raises `OversizedError` for a record that would crash pyreadstat.
    """
    file.seek(0)
    order = "<" if file.read(_SAV_HEADER_BYTES)[64] else ">"
    while (record := file.read(32))[:4] == struct.pack(f"{order}i", 2):
        type_, has_label, missing_values = struct.unpack_from(f"{order}iii", record, 4)
        if type_ > SAV_TEXT_BYTES_MAX:
            raise OversizedError(SAV_TEXT_BYTES_MAX, "bytes in a variable record's width", "export it again")
        yield type_
        label_bytes = -(-struct.unpack(f"{order}I", file.read(4))[0] // 4) * 4 if has_label else 0
        if label_bytes > RECORD_BYTES_MAX:
            raise header_too_large()
        file.seek(file.tell() + label_bytes + 8 * abs(missing_values))


def _sav_width(file: BinaryIO) -> int:
    """The number of 8-byte cells in a row. Each has a variable record; the header's own count is unreliable."""
    return max(1, sum(1 for _ in sav_records(file)))


def sav_rows_min(file: BinaryIO, data_start: int, size_bytes: int) -> int:
    """A lower bound on the rows of a .zsav file, whose header may not count them. Raises `OversizedError`."""
    file.seek(0)
    header = file.read(_SAV_HEADER_BYTES)
    order = "<" if header[64] else ">"
    if struct.unpack_from(f"{order}i", header, 72) != (2,):
        return 0
    file.seek(data_start)
    inflated_bytes = cells = 0
    for piece in _inflated(file, order):
        UNPACKED.require(inflated_bytes := inflated_bytes + len(piece), size_bytes)
        # Any byte is padding, a part of a literal, or a cell's code.
        cells += len(piece) - piece.count(_SAV_PADDING) - 8 * piece.count(_SAV_LITERAL)
    return max(0, cells) // _sav_width(file)


def _inflated(file: BinaryIO, order: str) -> Iterator[bytes]:
    """The bytecode of a .zsav file, which is a series of zlib streams."""
    _, trailer_start, _ = struct.unpack(f"{order}qqq", file.read(24))
    stream, data = zlib.decompressobj(), b""
    while data := data or file.read(max(0, min(_READ_BYTES, trailer_start - file.tell()))):
        stream = zlib.decompressobj() if stream.eof else stream
        try:
            yield stream.decompress(data, _READ_BYTES)
        except zlib.error as error:
            raise ValueError("its compressed data is corrupt") from error
        data = stream.unused_data if stream.eof else stream.unconsumed_tail
    if file.tell() != trailer_start:
        raise ValueError("it ends within its compressed data")


def _split_bytecode(pieces: Iterator[bytes], cells_max: int) -> Iterator[tuple[bytes, int]]:
    """Yield (bytecode, its number of cells). All but the last have `cells_max` cells."""
    data, position, cells = bytearray(), 0, 0
    for piece in pieces:
        # A cell takes at most 16 bytes, unless there are groups with nothing but padding.
        if position > 16 * cells + RECORD_BYTES_MAX:
            raise OversizedError(RECORD_BYTES_MAX, "bytes of padding", "export it again")
        data += piece
        while position + 8 <= len(data):
            codes = data[position : position + 8]
            if is_last := _SAV_END in codes:
                codes = codes[: codes.index(_SAV_END)]
            end = position + 8 + 8 * codes.count(_SAV_LITERAL)
            if end > len(data):
                break
            more = len(codes) - codes.count(_SAV_PADDING)
            if cells + more > cells_max:
                # A chunk can end within a group. Both sides get a group of their own, filled with padding.
                used = codes.replace(bytes([_SAV_PADDING]), b"")
                own, rest = used[: cells_max - cells], used[cells_max - cells :]
                if is_last:
                    rest += bytes([_SAV_END])
                cut = position + 8 + 8 * own.count(_SAV_LITERAL)
                yield bytes(data[:position] + own.ljust(8, b"\0") + data[position + 8 : cut]), cells_max
                data, position, cells = rest.ljust(8, b"\0") + data[cut:], 0, 0
                continue
            position, cells = end, cells + more
            if is_last:
                yield bytes(data[:position]), cells
                return
    yield bytes(data[:position]), cells
    if position != len(data):
        raise ValueError("it ends within a row")


def xpt_chunks(file: BinaryIO, data_start: int, size_bytes: int, chunk_rows: int, row_bytes: int) -> Iterator[Chunk]:
    """Chunks of a SAS transport file (SAS technical paper TS-140). It has no row count, and is padded with blanks."""
    rows, rest = divmod(size_bytes - data_start, row_bytes)
    file.seek(max(data_start, size_bytes - max(rest, _XPT_RECORD_BYTES - 1)))
    tail = file.read()
    padding = len(tail) - len(tail.rstrip(b" "))
    rows -= max(0, padding - rest) // row_bytes
    file.seek(0)
    header, previous = file.read(data_start), b""
    for start in range(0, rows, chunk_rows):
        part = min(chunk_rows, rows - start)
        data = file.read(part * row_bytes)
        if _XPT_MEMBER in previous + data:
            raise UnsupportedFileError("has several data sets: export the one that you need to a file of its own")
        previous = data[-len(_XPT_MEMBER) :]
        # pyreadstat drops blank rows at the end of a file, so another row follows them.
        yield Chunk(io.BytesIO(header + data + bytes(row_bytes)), part)
    if size_bytes % _XPT_RECORD_BYTES or padding < rest or rest >= _XPT_RECORD_BYTES:
        raise ValueError("it ends within a row")


def sas_chunks(file: BinaryIO, rows: int, chunk_rows: int) -> Iterator[Chunk]:
    """Chunks of a .sas7bdat file. Each has the pages with metadata, and a run of pages with rows."""
    layout = _SasLayout.of(file)
    pages = [layout.contents(layout.page(file, index)) for index in range(layout.pages)]
    if sum(page_rows for page_rows, _ in pages) != rows:
        # Some writers don't count a page's rows. pyreadstat can still find them.
        yield from by_offset(file, rows, chunk_rows)
        return
    metadata = [index for index, (_, has_metadata) in enumerate(pages) if has_metadata]
    run: list[int] = []
    run_rows = 0
    for index, (page_rows, _) in enumerate(pages):
        run += [index] if page_rows else []
        run_rows += page_rows
        if run and (run_rows >= chunk_rows or index == len(pages) - 1):
            offset = sum(pages[other][0] for other in metadata if other < run[0])
            yield Chunk(layout.file_of(file, sorted({*metadata, *run})), run_rows, offset)
            run, run_rows = [], 0


def sas_columns(file: BinaryIO) -> int:
    """The number of columns that a .sas7bdat file declares on its first page; 0 if it doesn't."""
    file.seek(0)
    if file.read(len(SAS_MAGIC)) != SAS_MAGIC:
        return 0
    layout = _SasLayout.of(file)
    if layout.page_bytes > RECORD_BYTES_MAX:
        raise header_too_large()
    page = layout.page(file, 0)
    for offset, length, _, _ in layout.pointers(page):
        if length >= 2 * struct.calcsize(layout.word):
            signature, columns = struct.unpack_from(f"{layout.order}2{layout.word}", page, offset)
            if signature & 0xFFFFFFFF == _SAS_COLUMN_COUNT:
                return int(columns)
    return 0


@dataclass(frozen=True, slots=True)
class _SasLayout:
    order: str
    word: str
    """The `struct` format of offsets and lengths."""
    header_bytes: int
    page_bytes: int
    pages: int
    pages_position: int
    """Where the header has the number of pages."""

    @classmethod
    def of(cls, file: BinaryIO) -> _SasLayout:
        file.seek(0)
        header = file.read(256)
        order, word = "<" if header[37] else ">", "Q" if header[32] == 0x33 else "I"
        position = 200 if header[35] == 0x33 else 196
        header_bytes, page_bytes, pages = struct.unpack_from(f"{order}II{word}", header, position)
        return cls(order, word, header_bytes, page_bytes, pages, position + 8)

    def page(self, file: BinaryIO, index: int) -> bytes:
        file.seek(self.header_bytes + index * self.page_bytes)
        if len(page := file.read(self.page_bytes)) != self.page_bytes:
            raise ValueError("it ends within a page")
        return page

    def contents(self, page: bytes) -> tuple[int, bool]:
        """Return (the number of rows on the page, whether it has metadata)."""
        word_bytes = struct.calcsize(self.word)
        type_, blocks, subheaders = struct.unpack_from(f"{self.order}HHH", page, 4 * word_bytes)
        if type_ & _SAS_HAS_DELETED and type_ & _SAS_PAGE_TYPE in (_SAS_DATA, _SAS_MIXED):
            raise UnsupportedFileError(
                "still contains deleted rows, which would be read as data: copy it in SAS with a DATA step"
            )
        if type_ & _SAS_PAGE_TYPE == _SAS_DATA:
            return blocks, False
        if type_ & _SAS_INDEX:
            return 0, False
        rows, has_metadata = blocks - subheaders if type_ & _SAS_PAGE_TYPE == _SAS_MIXED else 0, False
        for offset, length, compression, may_be_row in self.pointers(page):
            if not length or compression == _SAS_TRUNCATED:
                continue
            if compression == _SAS_COMPRESSED or (
                may_be_row and struct.unpack_from(f"{self.order}I", page, offset)[0] not in _SAS_SIGNATURES
            ):
                rows += 1
            else:
                has_metadata = True
        return rows, has_metadata

    def pointers(self, page: bytes) -> Iterator[tuple[int, ...]]:
        """(offset, length, compression, whether it may be a row) of each subheader on the page."""
        word_bytes = struct.calcsize(self.word)
        (subheaders,) = struct.unpack_from(f"{self.order}H", page, 4 * word_bytes + 4)
        pointers = page[4 * word_bytes + 8 :][: 3 * word_bytes * subheaders]
        return struct.iter_unpack(f"{self.order}2{self.word}BB{word_bytes - 2}x", pointers)

    def file_of(self, file: BinaryIO, pages: list[int]) -> BinaryIO:
        file.seek(0)
        header = bytearray(file.read(self.header_bytes))
        struct.pack_into(f"{self.order}{self.word}", header, self.pages_position, len(pages))
        return io.BytesIO(b"".join([header, *(self.page(file, index) for index in pages)]))
