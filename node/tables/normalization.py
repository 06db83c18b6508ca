"""Normalises the characters of cells, so that values that look the same are equal.

It removes blanks around a cell, and rewrites decomposed accents (macOS), full-width digits (East Asian keyboards) and
the typographic minus sign.
"""

from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

BLANKS = " \t\r\n\v\f\0\u00a0\u2007\u2009\u200b\u202f\u3000\ufeff"
"""Includes invisible characters that fixed-width exports and web pages leave."""
_DIGIT = "[0-9\uff10-\uff19]"
_SIGN = "[+\u2212\uff0b\uff0d-]"
_WIDE_NUMBER = f"^{_SIGN}?{_DIGIT}({_DIGIT}|{_SIGN}|[.,:/ \uff0c\uff0e\uff0f\uff1a])*$"
_NOT_NORMALIZED = f"^[{BLANKS}]|[{BLANKS}]$|[\u0300-\u036f\uff10-\uff19]|^\u2212"


def has_only(cells: Any, first: str, last: str) -> bool:
    """Whether an array of strings certainly has only ASCII characters from `first` to `last`. Much faster than RE2."""
    if not isinstance(cells, pa.StringArray) or not len(cells):
        return False
    _, offsets, content = cells.buffers()
    start, end = np.frombuffer(offsets, np.int32)[[cells.offset, cells.offset + len(cells)]]
    codes = np.frombuffer(content or b"", np.uint8)[start:end]
    return start == end or bool(ord(first) <= codes.min() and codes.max() <= ord(last))


def needs_normalizing(cells: Any) -> bool:
    """Whether `normalize_text` would change any cell."""
    if has_only(cells, "!", "~"):
        return False
    ends = (match(cells, blank) for match in (pc.starts_with, pc.ends_with) for blank in (" ", "\t", "\0"))
    if any(pc.any(mask).as_py() for mask in ends):
        return True
    if pc.all(pc.string_is_ascii(cells)).as_py() is not False:
        return False
    return bool(pc.any(pc.match_substring_regex(cells, _NOT_NORMALIZED)).as_py())


def normalize_text(cells: Any) -> Any:
    """The normalised cells. Those that are empty then become null."""
    cells = pc.utf8_trim(pc.utf8_normalize(cells, "NFC"), BLANKS)
    # Only for numbers and dates: in other texts NFKC changes the meaning, such as m² into m2.
    narrow = pc.replace_substring(pc.utf8_normalize(cells, "NFKC"), "\u2212", "-")
    cells = pc.if_else(pc.match_substring_regex(cells, _WIDE_NUMBER), narrow, cells)
    return pc.if_else(pc.equal(cells, ""), pa.scalar(None, pa.string()), cells)
