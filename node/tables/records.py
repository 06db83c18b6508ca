"""Splits a text file into pieces at row boundaries. A quoted cell may contain line breaks."""

import re
from collections.abc import Iterator

from node.tables.errors import TableError

ROW_BYTES_MAX = 64 << 20
OPEN_QUOTE = "an unclosed quote would swallow the rows below it: close the quote"
_QUOTED = re.compile(rb'(?:\A|(?<=[^"\w]))"(?:[^"]|"")*+("|\Z)')


def split_at_rows(pieces: Iterator[tuple[bytes, int]], name: str) -> Iterator[tuple[bytes, int, bool]]:
    """Yield (whole rows, bytes of the source read so far, whether the last cell has an opening quote only).

    `pieces` are (text, bytes read so far). The last piece may end without a line break. Raises `TableError`.
    """
    rest = b""
    read = 0
    for piece, read in pieces:
        rest += piece
        end = _last_end(rest)
        if end:
            yield rest[:end], read, False
            rest = rest[end:]
        elif len(rest) > ROW_BYTES_MAX:
            raise TableError(f"{name} has a row of more than {ROW_BYTES_MAX >> 20} MiB, or {OPEN_QUOTE}")
    if rest:
        yield rest, read, _is_left_open(rest)


def _is_left_open(text: bytes) -> bool:
    """Whether a quoted cell runs to the end of the text without being closed."""
    return text.count(b'"') % 2 == 1 and any(match[1] == b"" for match in _QUOTED.finditer(text))


def _last_end(text: bytes) -> int:
    """The position after the last line break that ends a row; 0 if there is none."""
    end = text.rfind(b"\n") + 1
    quotes = text.count(b'"', 0, end)
    # After an odd number of quotes, a line break is inside a cell: go back to the line in which that cell begins.
    while end and quotes % 2:
        before = text.rfind(b"\n", 0, end - 1) + 1
        quotes -= text.count(b'"', before, end)
        end = before
    if end or b"\n" not in text:
        return end
    # A stray quote inside a cell, as in 5" pipe, makes every later count odd.
    return 0 if _is_left_open(text) else text.rfind(b"\n") + 1
