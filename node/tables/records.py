"""Splits a text file into pieces at row boundaries. A quoted cell may contain line breaks."""

import re
from collections.abc import Iterable, Iterator
from typing import Any

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from node.base.file_limits import ROW_BYTES_MAX, OversizedError
from node.base.messages import Message
from node.tables.errors import reporting_limits

OPEN_QUOTE = Message.of("an unclosed quote would swallow the rows below it: close the quote")
_QUOTED = re.compile(rb'"(?<!["\w]")(?:[^"]++|"")*+("|\Z)')


def split_at_rows(pieces: Iterator[tuple[bytes, int]], name: str) -> Iterator[tuple[bytes, int, bool]]:
    """Yield (whole rows, bytes of the source read so far, whether the last cell has an opening quote only).

    `pieces` are (text, bytes read so far). The last piece may end without a line break. Raises `TableError`.
    """
    rest = b""
    read = searched = 0
    for piece, read in pieces:
        rest += piece
        # Search a long row again only when it has doubled.
        if len(rest) < min(2 * searched, ROW_BYTES_MAX):
            continue
        if end := rows_end(rest):
            yield rest[:end], read, False
            rest = rest[end:]
        elif len(rest) > ROW_BYTES_MAX:
            with reporting_limits(name):
                raise OversizedError(ROW_BYTES_MAX, "bytes in a row", "shorten the row, or close its unclosed quote")
        searched = 0 if end else len(rest)
    if rest:
        yield rest, read, _is_left_open(rest)


def verbatim_records(pieces: Iterable[bytes], separator: str) -> Iterator[Any]:
    """Yield Arrow arrays with the bytes of each record, including its line break. A blank line is a record."""
    rest = b""
    for piece in pieces:
        rest += piece
        # A line feed may follow in the next piece.
        if len(ends := _record_ends(rest.removesuffix(b"\r"), separator)):
            yield _divided(rest, ends)
            rest = rest[ends[-1] :]
    if rest:
        yield _divided(rest, np.union1d(_record_ends(rest, separator), [len(rest)]))


def _divided(text: bytes, ends: NDArray[np.intp]) -> Any:
    offsets = np.append(0, ends).astype(np.int64)
    return pa.Array.from_buffers(pa.large_binary(), len(ends), [None, pa.py_buffer(offsets), pa.py_buffer(text)])


def _record_ends(text: bytes, separator: str) -> NDArray[np.intp]:
    """The position after each line break that is not in a quoted cell. The text begins with a record.

    Two quotes in a row change nothing. A remaining quote closes a quoted cell. Outside of one, it opens one if it
    begins a cell, and is text otherwise, as in 5" pipe.
    """
    characters = np.frombuffer(text, np.uint8)
    is_break = characters == ord("\n")
    if b"\r" in text:
        is_break |= (characters == ord("\r")) & ~np.append(is_break[1:], False)
    breaks = np.flatnonzero(is_break)
    quotes = np.flatnonzero(characters == ord('"'))
    runs = np.flatnonzero(np.diff(quotes, prepend=-2) > 1)
    unpaired = quotes[runs[np.diff(runs, append=len(quotes)) & 1 == 1]]
    may_open = (unpaired == 0) | np.isin(characters[unpaired - 1], list(f"{separator}\r\n".encode()))
    # After any other quote, no cell is open. Those that follow it open and close cells in turn.
    closing = np.append(0, np.flatnonzero(~may_open) + 1)
    before = np.searchsorted(unpaired, breaks)
    since_closed = before - closing[np.searchsorted(closing, before, "right") - 1]
    ends: NDArray[np.int64] = breaks[since_closed % 2 == 0] + 1
    return ends


def count_byte(text: bytes | memoryview, byte: bytes) -> int:
    """Several times as fast as `bytes.count`."""
    return int(np.count_nonzero(np.frombuffer(text, np.uint8) == ord(byte)))


def _is_left_open(text: bytes) -> bool:
    """Whether a quoted cell runs to the end of the text without being closed."""
    return text.count(b'"') % 2 == 1 and any(match[1] == b"" for match in _QUOTED.finditer(text))


def rows_end(text: bytes) -> int:
    """The position after the last line break that ends a row; 0 if there is none."""
    end = text.rfind(b"\n") + 1
    if count_byte(memoryview(text)[:end], b'"') % 2:
        # After an odd number of quotes, a line break is inside a cell: go back to the line in which that cell begins.
        characters = np.frombuffer(text, np.uint8, end)
        is_quoted = np.logical_xor.accumulate(characters == ord('"'))
        end = ((characters == ord("\n")) & ~is_quoted).tobytes().rfind(1) + 1
    if end or b"\n" not in text:
        return end
    # A stray quote inside a cell, as in 5" pipe, makes every later count odd.
    return 0 if _is_left_open(text) else text.rfind(b"\n") + 1
