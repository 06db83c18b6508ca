"""Splits a text file into pieces at row boundaries. A quoted cell may contain line breaks."""

import re
from collections.abc import Iterator

import numpy as np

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
