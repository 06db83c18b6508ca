"""Reads the page headers of a Parquet column, which pyarrow doesn't expose.

They say how much memory pyarrow will allocate, whereas the footer has only unverified totals. The structures are those
of parquet.thrift, in Thrift's compact protocol.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, BinaryIO, Final

from node.base.file_limits import NESTING_MAX

DICTIONARY_ENCODINGS: Final = (2, 8)
DELTA_BYTE_ARRAY: Final = 7
"""The encoding in which each value may repeat the beginning of the one before."""
_DICTIONARY_PAGE: Final = 2
_DETAILS: Final = {0: (5, 2), _DICTIONARY_PAGE: (7, 2), 3: (8, 4)}
"""For each type of page: (the header's field with its details, their field with the encoding)."""
_TRUE, _FALSE, _BYTE, _I16, _I32, _I64, _DOUBLE, _BINARY, _STRUCT = *range(1, 9), 12


@dataclass(frozen=True, slots=True)
class Page:
    """What a page's header declares."""

    size_bytes: int
    """After decompression."""
    values: int
    """Including nulls."""
    encoding: int
    is_dictionary: bool


def pages(file: BinaryIO, chunk: Any) -> Iterator[Page]:
    """The pages of a `ColumnChunkMetaData`. Raises `ValueError` for an invalid header."""
    position = chunk.data_page_offset
    if chunk.has_dictionary_page and 0 < chunk.dictionary_page_offset < position:
        position = chunk.dictionary_page_offset
    remaining, end = chunk.num_values, position + chunk.total_compressed_size
    while remaining > 0 and position < end:
        file.seek(position)
        try:
            header = _struct(file, 0)
            position = file.tell() + header[3]
            if min(header[2], header[3]) < 0:
                raise ValueError("a page has a negative size")
            if header[1] not in _DETAILS:
                continue
            details, encoding = _DETAILS[header[1]]
            page = Page(header[2], header[details][1], header[details][encoding], header[1] == _DICTIONARY_PAGE)
            remaining -= 0 if page.is_dictionary else page.values
        except (LookupError, TypeError) as error:
            raise ValueError("a page header is invalid") from error
        yield page


def _struct(file: BinaryIO, depth: int) -> dict[int, Any]:
    """The integers and structures in a structure, by field number."""
    if depth > NESTING_MAX:
        raise ValueError("a page header is invalid")
    fields: dict[int, Any] = {}
    number = 0
    while tag := file.read(1)[0]:
        number = number + (tag >> 4) if tag >> 4 else _signed(file)
        kind = tag & 0x0F
        if kind in (_I16, _I32, _I64):
            fields[number] = _signed(file)
        elif kind == _STRUCT:
            fields[number] = _struct(file, depth + 1)
        elif kind in (_BYTE, _DOUBLE, _BINARY):
            size = _unsigned(file) if kind == _BINARY else 8 if kind == _DOUBLE else 1
            file.seek(file.tell() + min(size, 1 << 32))
        elif kind not in (_TRUE, _FALSE):
            raise ValueError("a page header is invalid")
    return fields


def _unsigned(file: BinaryIO) -> int:
    value = 0
    for shift in range(0, 70, 7):
        byte = file.read(1)[0]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value
    raise ValueError("a page header is invalid")


def _signed(file: BinaryIO) -> int:
    value = _unsigned(file)
    return (value >> 1) ^ -(value & 1)
