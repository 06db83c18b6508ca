"""Collects rows of Python values as text, and records what decides each column's type."""

import datetime
import json
import re
from collections.abc import Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any

import pyarrow as pa

from node.edge.databases.columns import Kind, ResultColumn

BATCH_CELLS = 1 << 16
BATCH_ROWS_MAX = 4_096
_ISO_TIME = re.compile(r"\d{4}-\d\d-\d\d(?P<time>[ T]\d\d:\d\d(:\d\d(\.\d{1,6})?)?(Z|[+-]\d\d(:\d\d)?)?)?", re.ASCII)
_INT64 = range(-(1 << 63), 1 << 63)
_EXACT_FLOAT_MAX = 1 << 53


def batch_rows(columns: Sequence[ResultColumn]) -> int:
    """How many rows to convert at a time."""
    return max(1, min(BATCH_ROWS_MAX, BATCH_CELLS // len(columns)))


def as_batch(columns: Sequence[ResultColumn], rows: Sequence[Sequence[Any]]) -> list[Any]:
    """An Arrow array for each column. Raises `DatabaseError`."""
    return [_as_texts(column, values) for column, values in zip(columns, zip(*rows, strict=True), strict=True)]


def _as_texts(column: ResultColumn, values: Sequence[Any]) -> Any:
    """The values as text that Arrow can cast, with their kinds recorded in `column`."""
    texts: list[str | None] = []
    exact_numbers = []
    for value in values:
        if value is None:
            texts.append(None)
        elif isinstance(value, Decimal) and value.is_nan():
            column.nans += 1
            texts.append(None)
        else:
            kind, text = _as_text(_as_declared(value, column.declared))
            column.kinds.add(kind)
            texts.append(text)
            if kind in ("integer", "decimal"):
                exact_numbers.append(text)
                column.fits_float &= abs(value) <= _EXACT_FLOAT_MAX and not isinstance(value, Decimal)
    if exact_numbers:
        column.count_digits(pa.array(exact_numbers, pa.string()))
    return pa.array(texts, pa.string())


def _as_declared(value: Any, declared: Kind) -> Any:
    """SQLite stores booleans and decimals as plain numbers, and dates as text. Other values stay as they are."""
    if declared == "boolean" and isinstance(value, int) and value in (0, 1):
        return bool(value)
    if declared == "decimal" and isinstance(value, float):
        return Decimal(repr(value))
    if declared in ("date", "timestamp") and isinstance(value, str) and (parts := _ISO_TIME.fullmatch(value)):
        with suppress(ValueError):
            return (datetime.datetime if parts["time"] else datetime.date).fromisoformat(value)
    return value


def _as_text(value: Any) -> tuple[Kind, str]:
    match value:
        case str():
            return "text", value
        case bool():
            return "boolean", str(int(value))
        case int():
            return "integer" if value in _INT64 else "decimal", str(value)
        case float():
            # If the column turns out to be text, 1.234 could be read as having a thousands separator.
            return "float", re.sub(r"^(-?[1-9][0-9]{0,2}\.[0-9]{3})$", r"\g<1>0", repr(value))
        case Decimal():
            return "decimal", f"{value:f}"
        case datetime.datetime():
            return "timestamp" if value.utcoffset() is None else "zoned timestamp", value.isoformat(" ")
        case datetime.date():
            return "date", value.isoformat()
        case bytes() | bytearray() | memoryview():
            return "text", f"\\x{value.hex()}"
        case dict() | list():
            return "text", json.dumps(value, ensure_ascii=False, default=str)
        case _:
            return "text", str(value)
