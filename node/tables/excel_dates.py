"""Recognizes and converts Excel serial numbers, which count days from the start of 1900."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.base.messages import Message
from node.tables.errors import TableError
from node.tables.matching import name_words
from node.tables.missing_codes import find_codes_in_counts, is_customary_code
from node.tables.raw import Numbers
from node.tables.typed import as_text, plain, typed

_DAY_S: Final = 86_400
_UNIX_EPOCH: Final = 25_569
"""The serial number of 1970-01-01."""
_FALSE_LEAP_DAY: Final = 60
"""Excel counts 1900-02-29, which did not exist."""
_END: Final = 2_958_466
"""The day after 9999-12-31."""
_DATE_NAME: Final = re.compile(
    r"\b(\w*(?<!up)(?<!candi)(?<!man)date|date\w*|\w*datum|dob|dod|dt|fecha|timestamp|birthday)\b"
)
_EVENT_NAME: Final = re.compile(
    r"\b(admi[ts]\w*|discharg\w*|born|birth|death|died|diagnos\w*|enrol\w*|hired?|visit|start\w*|end(ed)?|onset"
    r"|created|updated|opened|closed|signup|day|time|when|since|\w+ed (at|on))\b"
)
_AMOUNT_NAME: Final = re.compile(
    r"\b(salary|income|wage|pay|price|cost|charges?|fee|amount|amnt|balance|total|sales|revenue|spend|value|count"
    r"|mileage|miles|km|odometer|seconds|ms|per|to date|id|code)\b"
)
_ANY_DATES: Final = (3_654, 73_050)
"""1910 to 2099."""
_RECENT_DATES: Final = (29_221, 51_501)
"""1980 to 2040."""


def is_named_as_date(column: str) -> bool:
    """Whether the name is like `birth_date` or `admitted`."""
    name = " ".join(name_words(column))
    return not _AMOUNT_NAME.search(name) and bool(_DATE_NAME.search(name) or _EVENT_NAME.search(name))


def why_serial_dates(column: str, cells: Any) -> str:
    """The evidence that a numeric column holds serial dates; empty if it doesn't. Salaries have the same values."""
    if not is_named_as_date(column):
        return ""
    values = typed("number", cells)[0].to_numpy(zero_copy_only=False)
    values = values[values > 0]
    low, high = _ANY_DATES if _DATE_NAME.search(" ".join(name_words(column))) else _RECENT_DATES
    plausible = values[(values >= low) & (values <= high)]
    if not len(values) or len(plausible) < 0.95 * len(values):
        return ""
    first, last = from_serials(pa.array([plausible.min(), plausible.max()]), "date32[day]").to_pylist()
    return Message.of("{low} to {high}", low=first, high=last)


def date_type(file: str, column: str, batches: Iterable[tuple[Any, Numbers]], real: Collection[float]) -> str:
    """Arrow's name for the type of a converted column, given its cells and row numbers.

    Raises `TableError` for a cell that is neither a serial number nor already a date, and for a suspected
    missing-value code that is not `real`: once converted, it would pass for a date.
    """
    days: Counter[float] = Counter()
    has_times = False
    for cells, rows in batches:
        times = _times(plain(cells))
        invalid = pc.index(pc.and_(pc.is_valid(plain(cells)), pc.is_null(times)), True).as_py()
        if invalid >= 0:
            raise TableError(
                Message.of(
                    "{file}, column {column}, row {row}: not an Excel serial date, such as 45292 (2024-01-01). "
                    "Correct the cell, or declare its value with --read-as missing=COLUMN=CODE",
                    file=file,
                    column=column,
                    row=rows[invalid],
                )
            )
        has_times |= bool(pc.any(pc.not_equal(times, pc.floor_temporal(times, unit="day"))).as_py())
        counts = pc.value_counts(pc.floor(typed("number", plain(cells))[0].drop_null()))
        days.update(dict(zip(counts.field("values").to_pylist(), counts.field("counts").to_pylist(), strict=True)))
    distinct = sorted(days)
    counts, isolated = np.array([days[day] for day in distinct]), _isolated_codes(distinct)
    if codes := find_codes_in_counts(column, np.array(distinct), counts, real=real, labelled=isolated):
        missing, real_hint = (
            Message.remedy("read_as", f"{hint}={column}={codes[0].value}") for hint in ("missing", "real")
        )
        raise TableError(
            Message.error(
                "suspected-date-code",
                "{file}, column {column}: {value} looks like a missing-value code. If it is, pass {missing}. If it "
                "is a date, pass {real}",
                file=file,
                column=column,
                value=codes[0].value,
                missing=missing,
                real=real_hint,
            )
        )
    return "timestamp[s]" if has_times else "date32[day]"


def _isolated_codes(days: Sequence[float]) -> list[float]:
    """The customary codes that are over a year from any other date, such as 9999, which would be 17 May 1927."""
    others = np.array([day for day in days if not is_customary_code(day)])
    return [day for day in days if is_customary_code(day) and not (np.abs(others - day) <= 366).any()]


def from_serials(cells: Any, type_name: str) -> Any:
    """The cells as ISO 8601 text. `type_name` is the result of `date_type`."""
    times = _times(plain(cells))
    return as_text(times.cast(pa.date32()) if type_name == "date32[day]" else times)


def _times(cells: Any) -> Any:
    """Timestamps, rounded to seconds; null for a cell that is missing or invalid."""
    serials = typed("number", cells)[0].to_numpy(zero_copy_only=False)
    days = np.floor(serials)
    is_valid = (days >= 1) & (days != _FALSE_LEAP_DAY) & (days < _END)
    seconds = np.rint((np.where(is_valid, serials, 0) + (days < _FALSE_LEAP_DAY) - _UNIX_EPOCH) * _DAY_S)
    times = pa.array(seconds.astype(np.int64), pa.timestamp("s"), mask=~is_valid)
    if times.null_count == cells.null_count:
        return times
    # In a sheet, some cells of a column may be formatted as dates and others not.
    return pc.coalesce(times, typed("time", cells)[0].cast(pa.timestamp("s"), safe=False))
