"""Dates and times that are written as one number, such as 20240131, and dates that stand for a missing one."""

from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.base.messages import Message
from node.tables.drafting import DraftColumn
from node.tables.excel_dates import is_named_as_date
from node.tables.typed import ARROW, as_text, typed

VALID_SHARE_MIN: Final = 0.9
"""Of all eight-digit numbers with a plausible year, only 4% are dates."""
DISTINCT_MIN: Final = 5
"""Fewer values are dates only if the column's name says so."""

_NO_DATE: Final = (0, 99_999_999)
"""What systems without missing values store instead."""
_YEARS: Final = (1850, 2150)
_LAST_DAY: Final = 99_991_231
_PLACEHOLDER: Final = "^(9999-?12|9999-|8888-|0001-01-01|1753-?01-?01|1800-?01-?01|1899-?12-?3[01]|1900-?01-?01)"
_PLACEHOLDERS_MAX: Final = 5

Integers = NDArray[np.int64]


def times_of(cells: Any) -> tuple[Any, Any]:
    """Like `typed("time", cells)`, but it also reads YYYYMMDD, YYYYMMDDhhmm and YYYYMMDDhhmmss."""
    times, invalid = typed("time", cells)
    if not pc.any(invalid).as_py() or pa.types.is_boolean(cells.type):
        return times, invalid
    numbers = _integers(cells)
    compact, is_valid = _parse(numbers)
    compact_times = pa.array(compact, mask=~is_valid).cast(ARROW["time"])
    return pc.coalesce(times, compact_times), pc.and_(invalid, pa.array(~is_valid & ~np.isin(numbers, _NO_DATE)))


def date_layout(column: DraftColumn, cells: Any) -> str:
    """How an integer column writes dates, such as `YYYYMMDD`. Empty if it holds something else."""
    if column.type != "integer" or (column.most or 0) < 10**6:
        return ""
    numbers = np.sort(_integers(pc.unique(cells)))
    numbers = numbers[(numbers > 0) & ~np.isin(numbers, (*_NO_DATE, _LAST_DAY))]
    if len(numbers) < (1 if is_named_as_date(column.name) else DISTINCT_MIN):
        return ""
    first, second, year = numbers // 10**6, numbers // 10**4 % 100, numbers % 10**4
    is_short = first < 100
    layouts = {
        "YYYYMMDDhhmmss" if numbers[len(numbers) // 2] >= 10**8 else "YYYYMMDD": numbers,
        "DDMMYYYY": np.where(is_short, year * 10**4 + second * 100 + first, -1),
        "MMDDYYYY": np.where(is_short, year * 10**4 + first * 100 + second, -1),
    }
    for layout, ordered in layouts.items():
        times, is_valid = _parse(ordered)
        years = times.astype("datetime64[Y]").astype(np.int64) + 1970
        is_plausible = is_valid & (years >= _YEARS[0]) & (years <= _YEARS[1])
        # Round amounts such as 1,012,000 can be read as dates in the year 2000.
        if is_plausible.mean() >= VALID_SHARE_MIN and (layout[0] == "Y" or (numbers % 1000).any()):
            return layout
    return ""


def placeholder_dates(name: str, cells: Any) -> list[str]:
    """For each date such as 9999-12-31, a remark that follows the column's name."""
    texts = as_text(cells)
    counts = pc.value_counts(texts.filter(pc.match_substring_regex(texts, _PLACEHOLDER))).to_pylist()
    return [
        Message.note(
            "placeholder-date",
            "has {value} in {count:,} {rows}, which probably means missing. If so, pass {missing} wherever you use "
            "this file",
            value=entry["values"],
            count=entry["counts"],
            rows="row" if entry["counts"] == 1 else "rows",
            missing=Message.remedy("missing", name + "=" + entry["values"]),
        )
        for entry in counts[:_PLACEHOLDERS_MAX]
    ]


def _integers(cells: Any) -> Integers:
    return np.asarray(typed("integer", cells)[0].fill_null(-1), np.int64)


def _parse(numbers: Integers) -> tuple[NDArray[np.datetime64], NDArray[np.bool_]]:
    """The times, and a mask of the numbers that are one."""
    digits = np.searchsorted(10 ** np.arange(19), numbers, "right")
    is_valid = np.isin(digits, (8, 12, 14))
    date, clock = np.divmod(np.where(is_valid, numbers, 0) * 10 ** np.clip(14 - digits, 0, 6), 10**6)
    year, month, day = date // 10**4, date // 100 % 100, date % 100
    hour, minute, second = clock // 10**4, clock // 100 % 100, clock % 100
    months = ((year - 1970) * 12 + month - 1).astype("datetime64[M]")
    days = months.astype("datetime64[D]") + (day - 1).astype("timedelta64[D]")
    is_valid &= (month >= 1) & (month <= 12) & (days.astype("datetime64[M]") == months)
    is_valid &= (hour < 24) & (minute < 60) & (second < 60)
    return days.astype("datetime64[s]") + (hour * 3600 + minute * 60 + second).astype("timedelta64[s]"), is_valid
