"""Checks the sizes in a Stata file before pyreadstat allocates them, as described in Stata's `help dta`.

A long text (strL) is stored once, but pyreadstat copies it for every cell that refers to it.
Every function raises `OversizedError`, and `ValueError` or `struct.error` for a damaged file.
"""

import re
import struct
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, BinaryIO

import numpy as np

from node.base.file_limits import CELLS, TEXT, require_row_size, require_shape
from node.tables.raw import BATCH_BYTES
from node.tables.readstat.chunks import Chunk

_START = re.compile(rb"<stata_dta><header><release>(11[789])</release><byteorder>(LSF|MSF)</byteorder><K>")
_OLD_START = re.compile(rb"[\x68-\x73][\x01\x02]\x01")
"""The release, the byte order and the file type."""
_ORDERS = {b"LSF": "<", b"MSF": ">"}
_MAP = b"</header><map>"
_HEAD_BYTES = 1 << 10
_STRL = 32768
_TYPE_BYTES = {_STRL: 8, 65526: 8, 65527: 4, 65528: 4, 65529: 2, 65530: 1}
"""Any other type is a text of that many bytes."""
_FORMATS = {b"117": ("H", "I", 32), b"118": ("H", "Q", 16), b"119": ("I", "Q", 24)}
"""For each release: (the column count's format, that of row numbers, the bits for the column in a strL's key)."""
_CHUNK_TEXT_BYTES_MAX = 1 << 30


@dataclass(frozen=True, slots=True)
class Layout:
    """Where a file of Stata 13 or later has its rows and long texts."""

    order: str
    rows: int
    types: tuple[int, ...]
    data_start: int
    text_lengths: Mapping[int, int]
    """The length of each long text, by the eight bytes with which a cell refers to it."""


def dta_columns(file: BinaryIO) -> int:
    """The number of columns that the header declares; 0 if it is not a Stata header."""
    file.seek(0)
    head = file.read(_HEAD_BYTES)
    if start := _START.match(head):
        return int(struct.unpack_from(_ORDERS[start[2]] + _FORMATS[start[1]][0], head, start.end())[0])
    return int.from_bytes(head[4:6], "big" if head[1] == 1 else "little") if _OLD_START.match(head) else 0


def read_layout(file: BinaryIO, size_bytes: int) -> Layout | None:
    """None for an older format, which has no long texts and at most 32,767 columns."""
    file.seek(0)
    head = file.read(_HEAD_BYTES)
    if (start := _START.match(head)) is None:
        return None
    order = _ORDERS[start[2]]
    column_format, row_format, _ = _FORMATS[start[1]]
    columns, rows = struct.unpack_from(f"{order}{column_format}7x{row_format}", head, start.end())
    require_shape(columns=columns, rows=rows)
    CELLS.require(rows * columns, size_bytes)
    file.seek(head.index(_MAP) + len(_MAP))
    rest = struct.Struct(f"{order}14Q{len('</map><variable_types>')}x{columns}H")
    values = rest.unpack(file.read(rest.size))
    data_start, texts_start = (min(offset, size_bytes) for offset in values[9:11])
    file.seek(texts_start + len("<strls>"))
    return Layout(order, rows, values[14:], data_start + len("<data>"), _text_lengths(file, start[1], order))


def dta_chunks(file: BinaryIO, layout: Layout, size_bytes: int, chunk_rows: int) -> list[Chunk]:
    """Chunks of the unchanged file, with fewer rows where their texts are long."""
    # Each call of pyreadstat reads all long texts, so smaller chunks would save no memory.
    budget = min(_CHUNK_TEXT_BYTES_MAX, max(BATCH_BYTES, sum(layout.text_lengths.values())))
    chunks, done, total = [], 0, 0
    for row_bytes in _text_bytes(file, layout, chunk_rows):
        require_row_size(int(row_bytes.max()))
        TEXT.require(total := total + int(row_bytes.sum()), size_bytes)
        for rows in np.unique(row_bytes.cumsum() // budget, return_counts=True)[1].tolist():
            chunks.append(Chunk(file, rows, done))
            done += rows
    return chunks


def _text_bytes(file: BinaryIO, layout: Layout, chunk_rows: int) -> Iterator[Any]:
    """The bytes of long text in each row, for `chunk_rows` rows at a time."""
    widths = [_TYPE_BYTES.get(type_, type_) for type_ in layout.types]
    ends = [end for end, type_ in zip(np.cumsum(widths), layout.types, strict=True) if type_ == _STRL]
    file.seek(layout.data_start)
    for start in range(0, layout.rows, chunk_rows):
        rows = min(chunk_rows, layout.rows - start)
        row_bytes = np.zeros(rows, np.int64)
        data = file.read(rows * sum(widths)) if ends else b""
        if ends and len(data) < rows * sum(widths):
            raise ValueError("some rows are incomplete")
        for end in ends:
            keys = np.ndarray(rows, f"{layout.order}u8", data, end - 8, (sum(widths),))
            row_bytes += [layout.text_lengths.get(key, 0) for key in keys.tolist()]
        yield row_bytes


def _text_lengths(file: BinaryIO, release: bytes, order: str) -> dict[int, int]:
    _, row_format, column_bits = _FORMATS[release]
    header, lengths = struct.Struct(f"{order}I{row_format}xI"), {}
    while file.read(3) == b"GSO":
        column, row, length = header.unpack(file.read(header.size))
        require_row_size(length)
        key = row << column_bits | column if order == "<" else column << (64 - column_bits) | row
        lengths[key] = length
        file.seek(file.tell() + length)
    return lengths
