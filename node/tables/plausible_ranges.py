"""The range that a draft expects of a numeric column, so that an approval can tell another unit from other persons.

A proposal publishes the range. So it follows the bulk of the values and has round ends, and no row's value can be read
from it.
"""

import math
from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.column_names import name_words
from node.base.messages import Message

TAIL_SHARE: Final = 0.02
"""The bulk lacks this share of the values at each end."""
TAIL_ROWS_MIN: Final = 5
DISTINCT_MIN: Final = 10
"""Fewer distinct values are codes or small counts, which have no unit."""
FACTOR: Final = 3.0
"""Another population's values may be this many times as large or as small as the ends of the bulk."""
NARROW_RATIO: Final = 1.6
"""The quartiles of a narrow column, such as a weight, a height or a temperature, are closer than this."""
NARROW_FACTOR: Final = 1.6
"""How far a narrow column's median differs between populations. Pounds differ from kilograms by 2.2."""
NARROW_STEPS: Final = (1, 1.2, 1.4, 1.6, 1.8, 2, 2.5, 3, 3.5, 4, 4.5, 5, 6, 7, 8, 9, 10)
STEPS: Final = tuple(range(1, 11))
"""The leading digits of a range's ends."""
MAGNITUDES: Final = (1e-9, 1e13)
STANDARD_ERRORS: Final = 1.5
"""By how much the values outside must exceed half of all. That takes 3 of 3, 14 of 20, or 58 of 100."""


def plausible_range(name: str, numbers: NDArray[np.float64], k: int = TAIL_ROWS_MIN) -> tuple[float, float] | None:
    """None if too few values vary. It is the same, however extreme the k largest and k smallest values are."""
    values = np.sort(numbers[np.isfinite(numbers)])
    tail = max(k, TAIL_ROWS_MIN, int(TAIL_SHARE * len(values)))
    bulk = values[tail:-tail]
    if len(np.unique(bulk)) < DISTINCT_MIN:
        return None
    low = float(bulk[0])
    high = float(bulk[-1])
    if not MAGNITUDES[0] < max(-low, high) < MAGNITUDES[1]:
        return None
    if high < 0:
        near, far = _widened(-high, -low)
        return -far, -near
    if low < 0:
        # Gains at one site may be losses at another.
        far = _rounded_up(FACTOR * max(-low, high), STEPS)
        return -far, far
    small, first, median, third, large = np.quantile(values.clip(low, high), (0.05, 0.25, 0.5, 0.75, 0.95)).tolist()
    is_narrow = len(values) >= 4 * tail and third < NARROW_RATIO * first and median < 2 * low
    # One centre's patients may well be twice as old as another's.
    if is_narrow and "age" not in name_words(name):
        low = min(small, median / NARROW_FACTOR)
        high = max(large, median * NARROW_FACTOR)
        return _rounded_down(low, NARROW_STEPS), _rounded_up(high, NARROW_STEPS)
    return _widened(low, high)


def why_mostly_outside(numbers: NDArray[np.float64], bounds: tuple[float, float], work: str) -> str:
    """A reason for the data's owner only, or nothing. Zeros don't count, because they are the same in every unit."""
    values = numbers[~np.isnan(numbers) & (numbers != 0)]
    low, high = bounds
    outside = np.count_nonzero((values < low) | (values > high))
    if 2 * outside <= len(values) + STANDARD_ERRORS * math.sqrt(len(values)):
        return ""
    first, last = np.quantile(values, (0.1, 0.9)).tolist()
    return Message.of(
        "most values are {first:.3g} to {last:.3g}, but the {work} expects {low:g} to {high:g}",
        first=first,
        last=last,
        work=work,
        low=low,
        high=high,
    )


def _widened(low: float, high: float) -> tuple[float, float]:
    return _rounded_down(low / FACTOR, STEPS), _rounded_up(high * FACTOR, STEPS)


def _rounded_down(value: float, steps: Sequence[float]) -> float:
    if value < MAGNITUDES[0]:
        return 0.0
    return max(end for end in _round_numbers(value, steps) if end <= value)


def _rounded_up(value: float, steps: Sequence[float]) -> float:
    return min(end for end in _round_numbers(value, steps) if end >= value)


def _round_numbers(value: float, steps: Sequence[float]) -> list[float]:
    """The steps in this value's decade, and in the one below, because the logarithm may have been rounded up."""
    power = math.floor(math.log10(value))
    return [float(f"{step}e{exponent}") for exponent in (power - 1, power) for step in steps]
