"""Calendar features of a date column, whose values are seconds since 1970-01-01 on the local clock."""

from typing import Any, Final, assert_never

import numpy as np

from node.learning.spec.columns import DatePart

DAY_S: Final = 86_400
HOUR_S: Final = 3_600
EPOCH_WEEKDAY: Final = 3
"""1970-01-01 was a Thursday, and Monday is 0."""


def date_part(part: DatePart, seconds: np.ndarray[Any, np.dtype[np.float64]]) -> np.ndarray[Any, np.dtype[np.int64]]:
    """Return the month (January is 0), weekday (Monday is 0) or hour of each time. `seconds` must not contain NaN."""
    whole = np.floor(seconds).astype(np.int64)
    match part:
        case "month":
            codes = whole.astype("datetime64[s]").astype("datetime64[M]").astype(np.int64) % 12
        case "weekday":
            codes = (whole // DAY_S + EPOCH_WEEKDAY) % 7
        case "hour":
            codes = whole // HOUR_S % 24
        case other:
            assert_never(other)
    return np.asarray(codes, np.int64)
