"""Recognizes numbers that name columns, such as years, wavelengths or positions."""

import re
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Final

_LONG_SCALE: Final = 8
"""So many numbers are hardly ever in order by chance."""
_ROWS_MIN: Final = 2


def has_scale(header: Sequence[str], rows: Sequence[Sequence[str]]) -> bool:
    """Whether the header's numbers have a pattern that the numbers below them lack."""
    numbers = {at: value for at, value in enumerate(map(rough_value, header)) if value is not None}
    values = list(numbers.values())
    if not (values and (are_years(values) or _is_ordered(values) or values == [0])):
        return False
    below = [[rough_value(row[at]) for at in numbers] for row in rows if len(row) == len(header)]
    filled = [[value for value in row if value is not None] for row in below]

    def is_only_in_header(pattern: Callable[[Sequence[float]], bool]) -> bool:
        alike = sum(pattern(row) for row in filled if 2 * len(row) > len(values))
        return pattern(values) and 4 * alike < len(filled)

    if is_only_in_header(are_years) or is_only_in_header(is_sequence):
        return True
    if len(values) >= _LONG_SCALE and is_only_in_header(_is_ordered):
        return True
    largest = max((abs(value) for row in filled for value in row), default=None)
    if largest is None or len(filled) < _ROWS_MIN:
        return False
    return len(values) > 2 and _is_ordered(values) and sorted(values)[1] > 2 * largest


def rough_value(cell: str) -> float | None:
    """A cell's number, taking its last point or comma as the decimal mark; None for other text, including dates."""
    match = re.fullmatch(r"[<>]?([+-]?\d{0,30}(?:[.,' ]\d{3}){0,9}?)(?:[.,](\d{1,30}))?([eE][+-]?\d{1,2})?", cell)
    if match is None or not (match[1].lstrip("+-") or match[2]):
        return None
    whole = re.sub("[.,' ]", "", match[1])
    return float(f"{whole}.{match[2] or 0}{match[3] or ''}")


def are_years(values: Sequence[float]) -> bool:
    """Whether all could be recent or coming years."""
    return all(1900 <= value <= 2100 and value == int(value) for value in values)


def is_sequence(values: Sequence[float]) -> bool:
    """Whether they count, as 0, 1, 2, or are four or more evenly spaced numbers. Measurements are rarely so regular."""
    steps = {round(after - before, 6) for before, after in pairwise(values)}
    return list(values) == [0] or steps == {1} or (len(values) > 3 and len(steps) == 1 and min(steps) > 0)


def _is_ordered(values: Sequence[float]) -> bool:
    steps = [after - before for before, after in pairwise(values)]
    return bool(steps) and (min(steps) > 0 or max(steps) < 0)
