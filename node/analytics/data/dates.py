"""Reads a study's date columns."""

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.analytics.data.choices import remedy
from node.base.messages import Message
from node.tables import as_text, plain
from node.tables.compact_dates import times_of
from node.tables.matching import name_words

_PLAUSIBLE: Final = np.array(["1801-01-01", "2500-01-01"], "datetime64[D]").astype(np.float64)
_EPOCHS: Final = np.array(["1899-12-30", "1899-12-31", "1900-01-01"], "datetime64[D]").astype(np.float64)
"""What spreadsheets and databases store for an empty date."""


def day_numbers(cells: Any, codes: Sequence[str]) -> tuple[NDArray[np.float64], NDArray[np.intp], Counter[str]]:
    """The days since 1970, the indices of the cells that are no date, and the number of rows with each missing code.

    As in R's `as.Date`, the time of day is dropped.
    """
    times, invalid = times_of(cells)
    dates = times.cast(pa.timestamp("us")).cast(pa.date32(), safe=False)
    days = dates.cast(pa.int32()).cast(pa.float64()).to_numpy(zero_copy_only=False)
    is_coded, coded = np.zeros(len(cells), np.bool_), Counter[str]()
    for code in codes:
        matches = pc.or_kleene(pc.equal(as_text(cells), code), pc.equal(as_text(dates), code)).fill_null(False)
        is_coded |= matches.to_numpy(zero_copy_only=False)
        coded[code] = matches.true_count
    return np.where(is_coded, np.nan, days), np.flatnonzero(invalid.to_numpy(zero_copy_only=False) & ~is_coded), coded


def has_dates(name: str, column: Any, is_typed: bool) -> bool:
    """Whether a draft should declare a column as dates: it is empty and named like one, or `is_typed` and readable."""
    if column.null_count == len(column):
        return bool({"date", "dt", "datum", "dob", "dod"} & set(name_words(name)))
    return is_typed and not len(day_numbers(plain(column.combine_chunks()), ())[1])


def placeholder_problem(name: str, days: NDArray[np.float64]) -> list[str]:
    """What to do about dates such as 9999-12-31, which would become durations of millennia."""
    wrong = np.unique(days[(days < _PLAUSIBLE[0]) | (days > _PLAUSIBLE[1]) | np.isin(days, _EPOCHS)])[:3]
    texts = [str(np.datetime64(int(day), "D")) for day in wrong]
    options = Message(" ").join(remedy("missing", name, text) for text in texts)
    if not texts:
        return []
    return [
        Message.error(
            "placeholder-dates",
            "{column}: {values} probably means missing. Pass {missing}, or correct it",
            column=name,
            values=", ".join(texts),
            missing=options,
        )
    ]
