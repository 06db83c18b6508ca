"""Converts Excel serial numbers, which count days from the start of 1900, to dates and times."""

from collections.abc import Iterable
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.tables.errors import TableError
from node.tables.raw import Numbers
from node.tables.typed import as_text, plain, typed

_DAY_S: Final = 86_400
_UNIX_EPOCH: Final = 25_569
"""The serial number of 1970-01-01."""
_FALSE_LEAP_DAY: Final = 60
"""Excel counts 1900-02-29, which did not exist."""
_END: Final = 2_958_466
"""The day after 9999-12-31."""


def date_type(where: str, batches: Iterable[tuple[Any, Numbers]]) -> str:
    """Arrow's name for the type of a converted column, given its cells and row numbers.

    Raises `TableError` for a cell that is neither a serial number nor already a date.
    """
    has_times = False
    for cells, rows in batches:
        times = _times(plain(cells))
        invalid = pc.index(pc.and_(pc.is_valid(plain(cells)), pc.is_null(times)), True).as_py()
        if invalid >= 0:
            raise TableError(
                f"{where}, row {rows[invalid]}: not an Excel serial date, which is a number such as 45292 "
                "(2024-01-01). Correct the cell, or declare its value with --read-as missing=COLUMN=CODE"
            )
        has_times |= bool(pc.any(pc.not_equal(times, pc.floor_temporal(times, unit="day"))).as_py())
    return "timestamp[s]" if has_times else "date32[day]"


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
