"""Prints numbers the same way in every report, and on every machine.

A saved page is verified by rendering it again, while scipy and the C library differ between machines in the last digit.
So every number is first rounded to `STABLE_DIGITS`. Otherwise a p-value of 1/16 could be 0.062 here and 0.063 there.
"""

import math
from typing import Final

from node.analytics.reports.report import Cell

MISSING: Final = "NA"
BLANK: Final = Cell(None, "")
STABLE_DIGITS: Final = 10
DECIMALS_MAX: Final = 6
P_MIN: Final = 0.001
SCIENTIFIC_FROM: Final = 1e9
SCIENTIFIC_BELOW: Final = 1e-4
Z_95: Final = 1.959963984540054
"""The standard normal quantile of a two-sided 95% interval."""


def stable(value: float) -> float:
    """The value without the digits that may differ between machines."""
    return float(f"{value:.{STABLE_DIGITS - 1}e}")


def finite(value: float | None) -> float | None:
    """The value as JSON can hold it."""
    return float(value) if value is not None and math.isfinite(value) else None


def fixed(value: float | None, decimals: int) -> str:
    """A number with this many decimals. None and NaN give `NA`, and a huge number is in scientific notation."""
    if value is None or math.isnan(value):
        return MISSING
    if math.isinf(value):
        return "Inf" if value > 0 else "-Inf"
    value = stable(value)
    return f"{value:.2e}" if abs(value) >= SCIENTIFIC_FROM else f"{value:z.{decimals}f}"


def number(value: float | None, digits: int = 3) -> str:
    """A number with at least this many significant digits, such as 0.0123, 1.20 or 1234."""
    if value is None or not math.isfinite(value) or value == 0:
        return fixed(value, 0)
    if abs(stable(value)) < SCIENTIFIC_BELOW:
        return f"{stable(value):.{digits - 1}e}"
    return fixed(value, max(0, digits - 1 - _exponent(value, digits)))


def plain(value: float | None) -> str:
    """A value on a column's grid, such as a time, a quantile or a cut point, without trailing zeros."""
    return fixed(value, 0) if value is None or not math.isfinite(value) else f"{value:z.{STABLE_DIGITS}g}"


def percent(share: float | None, decimals: int = 1) -> str:
    """A share between 0 and 1, such as 12.5%."""
    return MISSING if share is None or not math.isfinite(share) else f"{fixed(100 * share, decimals)}%"


def share_text(share: float) -> str:
    """A share of a budget, such as 30%, 12.5% or 0.04%. Only all of it is 100%."""
    if 0 < share < 1e-5:
        return "<0.001%"
    if share < 0.01:
        digits = 2
    elif 0.999 < share < 1:
        digits = 6
    else:
        digits = 3
    return f"{100 * share:.{digits}g}%"


def p_value(p: float | None) -> str:
    """A p-value as journals print it: 0.43, 0.048 or <0.001."""
    if p is None or math.isnan(p):
        return MISSING
    if stable(p) < P_MIN:
        return f"<{P_MIN}"
    return fixed(p, 3 if stable(p) < 0.1 else 2)


def p_text(p: float | None) -> str:
    """A p-value in a sentence, such as `p = 0.43` or `p < 0.001`."""
    if p is not None and stable(p) < P_MIN:
        return f"p < {P_MIN}"
    return f"p = {p_value(p)}"


def estimate_texts(value: float | None, low: float | None, high: float | None) -> tuple[str, str, str]:
    """An estimate and its limits, with enough decimals to tell them apart: 1.0031, 1.0012 and 1.0050."""
    needed = 0
    if low is not None and high is not None and 0 < high - low < math.inf:
        needed = 1 - _exponent(high - low, 2)

    def text(each: float | None) -> str:
        if each is None or not math.isfinite(each) or each == 0:
            return fixed(each, min(max(2, needed), DECIMALS_MAX))
        exponent = _exponent(each, 3)
        decimals = max(needed, min(2, 3 - exponent), 0)
        if decimals > DECIMALS_MAX:
            return number(each, min(max(4, exponent + 1 + needed), STABLE_DIGITS - 2))
        return number(each, 2) if exponent < -decimals else fixed(each, decimals)

    return text(value), text(low), text(high)


def with_interval(value: float | None, low: float | None, high: float | None) -> str:
    """An estimate with its interval, such as `1.52 (1.10 to 2.09)`."""
    return "{} ({} to {})".format(*estimate_texts(value, low, high))


def text_cell(text: str) -> Cell:
    """A cell of text."""
    return Cell(text, text)


def count_cell(count: float | None) -> Cell:
    """A cell with a count, such as 1,234, or with a sum of weights."""
    if isinstance(count, float):
        return Cell(count, f"{count:,.1f}")
    return Cell(count, MISSING if count is None else f"{count:,}")


def number_cell(value: float | None, digits: int = 3) -> Cell:
    """A cell that prints as `number` does."""
    return Cell(value, number(value, digits))


def p_cell(p: float | None) -> Cell:
    """A cell with a p-value."""
    return Cell(p, p_value(p))


def estimate_cells(value: float | None, low: float | None, high: float | None) -> tuple[Cell, ...]:
    """Three cells, for an estimate and its limits."""
    return tuple(map(Cell, (value, low, high), estimate_texts(value, low, high), strict=True))


def _exponent(value: float, digits: int) -> int:
    return int(f"{stable(value):.{digits - 1}e}".partition("e")[2] or 0)
