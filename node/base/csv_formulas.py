"""What a spreadsheet takes for a formula in a CSV file. `node.tables.formulas` explains the escapes."""

import re
from typing import Final

_SIGN: Final = "[=+@\uff1d\uff0b\uff20\uff0d-]"
"""East Asian versions of Excel also accept the full-width signs."""
FORMULA: Final = f"[ \t\r\n]*{_SIGN}"
SEPARATOR: Final = "[;\t\r\n]"
INNER_FORMULA: Final = f'[ "]*{_SIGN}'
"""The writer doubles a quote, which then reads as an empty quoted text at the start of a cell."""
HARMLESS: Final = "^[+-]([0-9.,]*([eE][+-]?[0-9]+)?%?|-+|(?i:inf|infinity))$"
"""Signed numbers must stay numbers, and dashes stand for missing values."""


def escape_formula(text: str) -> str:
    """`escape_formulas` for a single text, without pyarrow."""
    if re.match(f"'*{FORMULA}", text) and not re.fullmatch(HARMLESS, text, re.ASCII):
        text = f"'{text}"
    return re.sub(f"({SEPARATOR})('*{INNER_FORMULA})", r"\1'\2", text)
