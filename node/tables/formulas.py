"""Keeps spreadsheets from evaluating the text in a CSV file as formulas (CSV injection, CWE-1236).

The writer puts an apostrophe before such text and the reader removes it. Text that already looks escaped gets another
apostrophe, so that every value is read back as it was written.

A spreadsheet may split the file at other separators than the writer's, such as semicolons in most of Europe. It then
ignores the quotes around a cell, so text after such a separator or a line break within a cell is escaped too.
"""

import re
from typing import Any, Final

import pyarrow.compute as pc

from node.base.csv_formulas import FORMULA, HARMLESS, INNER_FORMULA, SEPARATOR

_ESCAPES: Final = (f"({SEPARATOR})'('*{INNER_FORMULA})", f"^()'('*{FORMULA})")


def escape_formulas(cells: Any) -> tuple[Any, int]:
    """Return (the text cells with formulas escaped, how many were escaped)."""
    if not pc.any(pc.match_substring_regex(cells, f"^'*{FORMULA}|{SEPARATOR}'*{INNER_FORMULA}")).as_py():
        return cells, 0
    is_formula = pc.and_not(*(pc.match_substring_regex(cells, each) for each in (f"^'*{FORMULA}", HARMLESS)))
    escaped = pc.if_else(is_formula, pc.binary_join_element_wise("'", cells, ""), cells)
    escaped = pc.replace_substring_regex(escaped, f"({SEPARATOR})('*{INNER_FORMULA})", r"\1'\2")
    return escaped, pc.sum(pc.not_equal(escaped, cells)).as_py()


def unescape_formulas(cells: Any) -> Any:
    """The inverse of `escape_formulas`."""
    if not pc.any(pc.match_substring(cells, "'")).as_py():
        return cells
    for pattern in _ESCAPES:
        cells = pc.replace_substring_regex(cells, pattern, r"\1\2")
    return cells


def unescape_formula(text: str) -> str:
    """`unescape_formulas` for a single text."""
    for pattern in _ESCAPES:
        text = re.sub(pattern, r"\1\2", text)
    return text
