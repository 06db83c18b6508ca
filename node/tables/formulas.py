"""Keeps spreadsheets from evaluating the text in a CSV file as formulas (CSV injection, CWE-1236).

The writer puts an apostrophe before such text and the reader removes it. Text that already looks escaped gets another
apostrophe, so that every value is read back as it was written.
"""

import re
from typing import Any, Final

import pyarrow.compute as pc

_FORMULA: Final = "[ \t\r\n]*[=+@\uff1d\uff0b\uff20\uff0d-]"
"""East Asian versions of Excel also accept the full-width signs."""
_HARMLESS: Final = "^[+-]([0-9.,]*([eE][+-]?[0-9]+)?%?|-+|(?i:inf|infinity))$"
"""Signed numbers must stay numbers, and dashes stand for missing values."""


def escape_formulas(cells: Any) -> tuple[Any, int]:
    """Return (the text cells with formulas escaped, how many were escaped)."""
    is_formula = pc.match_substring_regex(cells, f"^'*{_FORMULA}")
    if not pc.any(is_formula).as_py():
        return cells, 0
    is_formula = pc.and_not(is_formula, pc.match_substring_regex(cells, _HARMLESS))
    return pc.if_else(is_formula, pc.binary_join_element_wise("'", cells, ""), cells), pc.sum(is_formula).as_py()


def unescape_formulas(cells: Any) -> Any:
    """The inverse of `escape_formulas`."""
    if not pc.any(pc.starts_with(cells, "'")).as_py():
        return cells
    return pc.replace_substring_regex(cells, f"^'('*{_FORMULA})", r"\1")


def unescape_formula(text: str) -> str:
    """`unescape_formulas` for a single text."""
    return re.sub(f"^'(?='*{_FORMULA})", "", text)
