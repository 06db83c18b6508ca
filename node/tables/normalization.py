"""Normalises the characters of cells, so that values that look the same are equal.

It removes blanks around a cell, and rewrites decomposed accents (macOS), full-width digits (East Asian keyboards) and
the typographic minus sign.
"""

from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

BLANKS = " \t\r\n\v\f\0\u00a0\u2007\u2009\u200b\u202f\u3000\ufeff"
"""Includes invisible characters that fixed-width exports and web pages leave."""
_IS_COMMON_BLANK = np.isin(np.arange(256), list(b" \t\0"))
_DIGIT = "[0-9\uff10-\uff19]"
_SIGN = "[+\u2212\uff0b\uff0d-]"
_WIDE_NUMBER = f"^{_SIGN}?{_DIGIT}({_DIGIT}|{_SIGN}|[.,:/ \uff0c\uff0e\uff0f\uff1a])*$"
_NOT_NORMALIZED = f"^[{BLANKS}]|[{BLANKS}]$|[\u0300-\u036f\uff10-\uff19]|^\u2212"


def has_only(cells: Any, first: str, last: str) -> bool:
    """Whether an array of strings certainly has only ASCII characters from `first` to `last`. Much faster than RE2."""
    if not isinstance(cells, pa.StringArray) or not len(cells):
        return False
    bounds, content = _cell_bytes(cells)
    codes = content[bounds[0] : bounds[-1]]
    return not len(codes) or bool(ord(first) <= codes.min() and codes.max() <= ord(last))


def _cell_bytes(cells: Any) -> tuple[NDArray[np.int32], NDArray[np.uint8]]:
    """The offset of each cell and of the last one's end, and the bytes that those refer to."""
    _, offsets, content = cells.buffers()
    bounds = np.frombuffer(offsets, np.int32, cells.offset + len(cells) + 1)[cells.offset :]
    return bounds, np.frombuffer(content or b"", np.uint8)


def needs_normalizing(cells: Any) -> bool:
    """Whether `normalize_text` would change any cell of a `StringArray`."""
    if len(cells) == cells.null_count or has_only(cells, "!", "~"):
        return False
    cells = cells.drop_null()
    bounds, content = _cell_bytes(cells)
    is_filled = bounds[1:] > bounds[:-1]
    if any(_IS_COMMON_BLANK[content[at[is_filled]]].any() for at in (bounds[:-1], bounds[1:] - 1)):
        return True
    if has_only(cells, "\0", "\x7f"):
        return False
    return bool(pc.any(pc.match_substring_regex(cells, _NOT_NORMALIZED)).as_py())


def normalize_text(cells: Any) -> Any:
    """The normalised cells. Those that are empty then become null."""
    cells = pc.utf8_trim(pc.utf8_normalize(cells, "NFC"), BLANKS)
    # Only for numbers and dates: in other texts NFKC changes the meaning, such as m² into m2.
    narrow = pc.replace_substring(pc.utf8_normalize(cells, "NFKC"), "\u2212", "-")
    cells = pc.if_else(pc.match_substring_regex(cells, _WIDE_NUMBER), narrow, cells)
    return pc.if_else(pc.equal(cells, ""), pa.scalar(None, pa.string()), cells)
