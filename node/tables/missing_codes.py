"""Detects numbers that probably stand for a missing value, such as an age of 999."""

import re
import shlex
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

Floats = np.ndarray[Any, np.dtype[np.float64]]

_CODE: Final = re.compile(r"-?(9+[6-9]|9+\.9+|7{2,}|8{2,})|-[1-9]|[0789]")


@dataclass(frozen=True, slots=True)
class SuspectedCode:
    """A value that probably means "missing" in a column."""

    column: str
    value: int | float
    rows: int


def find_missing_codes(column: str, values: Floats, *, real: Collection[float] = ()) -> tuple[SuspectedCode, ...]:
    """Return the column's suspected codes in ascending order, except those confirmed as `real`.

    `values` are untransformed, with NaN for what is missing or already declared.
    """
    distinct, counts = np.unique(values[np.isfinite(values)], return_counts=True)
    low, high = 0, len(distinct)
    while low < high and distinct[low] <= 0 and _CODE.fullmatch(f"{distinct[low]:g}"):
        low += 1
    while low < high and _CODE.fullmatch(f"{distinct[high - 1]:.15g}"):
        high -= 1
    rest = np.repeat(distinct[low:high], counts[low:high])
    if len(rest) < 20:
        return ()
    spread = max(1.0, float(np.subtract(*np.quantile(rest, (0.75, 0.25)))))
    return tuple(
        SuspectedCode(column, int(value) if value == int(value) else float(value), int(counts[index]))
        for index in (*range(low), *range(high, len(distinct)))
        if (value := distinct[index]) not in real and max(rest[0] - value, value - rest[-1]) > spread
    )


def describe_codes(codes: Sequence[SuspectedCode], *, prefix: str = "") -> str:
    """Name each column, value and row count, and the options that declare or confirm them after `prefix`."""
    by_column: dict[str, list[str]] = {}
    for code in codes:
        by_column.setdefault(code.column, []).append(f"{code.value} in {code.rows:,} row{'s' * (code.rows != 1)}")
    findings = "; ".join(f"column {column} has {', '.join(values)}" for column, values in by_column.items())
    missing, real = (
        " ".join(f"{option} {shlex.quote(f'{prefix}{code.column}={code.value}')}" for code in codes)
        for option in ("--missing", "--real")
    )
    if len(codes) == 1:
        return f"{findings}, which looks like a missing-value code. If it is, pass {missing}. If not, pass {real}"
    return f"{findings}, which look like missing-value codes. If they are, pass {missing}. If not, pass {real}"
