"""Converts values to and from what an Excel cell can hold. A value that Excel would change is written as text."""

import datetime
import math
import re
from decimal import Decimal
from typing import Any, Final

from openpyxl.cell import WriteOnlyCell

from node.base.messages import Message
from node.tables.errors import TableError

DIGITS_MAX: Final = 15
"""Excel rounds numbers to this many significant digits."""
CHARACTERS_MAX: Final = 32_767
_FIRST_DAY: Final = datetime.date(1900, 3, 1)
"""Excel has no dates before 1900, and wrongly treats 1900 as a leap year."""
# ECMA-376, ST_Xstring: a character that XML cannot hold is written as _xHHHH_, and so is an underscore that would
# begin such a sequence.
_TO_ESCAPE: Final = re.compile("[\x00-\x08\x0b-\x1f\ufffe\uffff]|_(?=x[0-9A-Fa-f]{4})")
_ESCAPED: Final = re.compile("(?:_x[0-9A-Fa-f]{4}_)+")
"""The code units are those of UTF-16, so one character may take two."""
_LEGACY_ESCAPED: Final = re.compile("_x((?i:00[01][0-9A-F]|005F|FFF[EF]))_")


def excel_cell(sheet: Any, value: Any) -> Any:
    """Convert a Python value to a cell for a write-only sheet. Raises `TableError`."""
    match value:
        case str():
            return _text_cell(sheet, value)
        case bytes():
            return _text_cell(sheet, _decoded(value))
        case float():
            return _float_cell(sheet, value)
        case int() | Decimal() if _is_too_long(Decimal(value)):
            return _text_cell(sheet, format(Decimal(value), "f"))
        case datetime.date() | datetime.time() if not _is_excel_time(value):
            return _text_cell(sheet, str(value))
        case list() | dict():
            raise TableError(Message.of("Excel cannot hold lists or structs: drop the column, or write a Parquet file"))
        case _:
            return value


def unescape_text(text: str) -> str:
    """Restore the escaped characters."""
    return _ESCAPED.sub(_unescaped, text) if "_x" in text else text


def unescape_legacy_text(text: str) -> str:
    """Restore only the characters that XML cannot hold, for `layout=0.5`."""
    return _LEGACY_ESCAPED.sub(lambda match: chr(int(match[1], 16)), text)


def _unescaped(match: re.Match[str]) -> str:
    digits = match[0].replace("_x", "").replace("_", "")
    return bytes.fromhex(digits).decode("utf-16-be", "replace")


def _text_cell(sheet: Any, text: str) -> Any:
    escaped = _TO_ESCAPE.sub(lambda match: f"_x{ord(match[0]):04X}_", text)
    if len(escaped) > CHARACTERS_MAX:
        raise TableError(
            Message.of(
                "an Excel cell holds at most {limit:,} characters: write a CSV or Parquet file", limit=CHARACTERS_MAX
            )
        )
    cell = WriteOnlyCell(sheet, escaped)
    # Otherwise text that begins with = would become a formula.
    cell.data_type = "s"
    return cell


def _float_cell(sheet: Any, value: float) -> Any:
    if not math.isfinite(value):
        return None if math.isnan(value) else _text_cell(sheet, str(value))
    # openpyxl would write 16 digits, and a double needs up to 17.
    cell = WriteOnlyCell(sheet, repr(value).removesuffix(".0"))
    cell.data_type = "n"
    return cell


def _decoded(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError as error:
        raise TableError(
            Message.of("Excel cannot hold binary data: drop the column, or write a Parquet file")
        ) from error


def _is_too_long(number: Decimal) -> bool:
    significant = "".join(map(str, number.as_tuple().digits)).rstrip("0")
    return len(significant) > DIGITS_MAX or number.adjusted() >= DIGITS_MAX


def _is_excel_time(value: datetime.date | datetime.time) -> bool:
    """Whether Excel can hold the value: it has no time zones, and nothing finer than milliseconds."""
    if isinstance(value, datetime.datetime | datetime.time) and (value.tzinfo is not None or value.microsecond % 1000):
        return False
    return isinstance(value, datetime.time) or value.toordinal() >= _FIRST_DAY.toordinal()
