"""Cut points and time grids. Drafted ones are round, and follow the bulk of the values, never their extremes."""

import math
from collections.abc import Sequence
from itertools import groupby, pairwise

from node.analytics.data.choices import by_column
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.plan_columns import MAGNITUDE_MAX, TIME_GRID_MAX
from node.base.extras import optional_imports
from node.base.messages import Message

with optional_imports("numpy"):
    import numpy as np
    from numpy.typing import NDArray

LISTED_MAX = 6
BINS = 20
TAIL_SHARE = 0.02
TIME_LADDER = (
    (1, 200),
    (2, 500),
    (5, 1_000),
    (10, 2_000),
    (50, 5_000),
    (100, 10_000),
    (500, 20_000),
    (1_000, 50_000),
    (2_000, 100_000),
)
"""(step, end), in units. A step is one unit, or under 5% of its time, so early events are resolved too."""
FOLLOW_UP_UNITS_MAX = 40_000
"""A longer follow-up gets a larger unit. The ladder goes on, because other sites may follow their rows for longer."""
FOLLOW_UP_ASSUMED = 400
"""Where no rows are known: over 30 years in months. Whole days have the same unit for up to 100 years."""
RANGE_TAIL_SHARE = 0.001
PRIVATE_TIME_STEPS = 30
"""In a private study, each step adds noise to a curve."""


def cut_points(numbers: NDArray[np.float64], k: int) -> tuple[float, ...]:
    """At most `BINS` round cut points, with at least k rows beyond each outer one; none if there are too few values."""
    bulk = _bulk(numbers, k)
    if bulk is None or bulk[0] == bulk[1]:
        return ()
    step = _round_step((bulk[1] - bulk[0]) / BINS, numbers)
    last = math.ceil(bulk[1] / step) - 1
    if step == 1 and _are_whole(numbers):
        last += 1  # Bins are closed on the left, so each count or score gets its own, even if there are only two.
    return _multiples(step, math.floor(bulk[0] / step) + 1, last)


def time_grid(numbers: NDArray[np.float64], k: int) -> tuple[float, ...]:
    """The `time_ladder` for these values; none if the values are too few, or not times."""
    bulk = _bulk(numbers, k)
    if bulk is None or bulk[0] < 0 or bulk[1] <= 0:
        return ()
    return time_ladder(bulk[1], is_whole=_are_whole(numbers))


def time_ladder(follow_up: float, *, is_whole: bool) -> tuple[float, ...]:
    """`TIME_LADDER` in units of 1, or of 0.001 for fractions, or of the next power of ten that fits the follow-up."""
    unit = 1.0 if is_whole else 0.001
    while follow_up > FOLLOW_UP_UNITS_MAX * unit:
        unit *= 10
    times: list[float] = []
    start = 0
    for step, end in TIME_LADDER:
        times += _multiples(step * unit, start // step + 1, end // step)
        start = end
    return tuple(time for time in times if time <= MAGNITUDE_MAX)


def wide_range(numbers: NDArray[np.float64], k: int) -> tuple[float, float] | None:
    """Round bounds well beyond all but the most extreme values; None if there are too few values, or all are equal."""
    bulk = _bulk(numbers, k, RANGE_TAIL_SHARE)
    if bulk is None or bulk[1] - bulk[0] < 1e-9 * max(1e-2, *map(abs, bulk)):
        return None
    margin = (bulk[1] - bulk[0]) / 4
    step = _round_step(margin / 2, numbers)
    first, last = math.floor((bulk[0] - margin) / step), math.ceil((bulk[1] + margin) / step)
    points = _multiples(step, max(first, 0) if bulk[0] >= 0 else first, last)
    return points[0], points[-1]


def cuts_within(low: float, high: float) -> tuple[float, ...]:
    """At most `BINS` round cut points inside a range."""
    step = _round_step((high - low) / BINS)
    return tuple(cut for cut in _multiples(step, math.floor(low / step), math.ceil(high / step)) if low < cut < high)


def times_within(end: float) -> tuple[float, ...]:
    """At most `PRIVATE_TIME_STEPS` round times, up to `end`."""
    step = _round_step(end / PRIVATE_TIME_STEPS)
    return _multiples(step, 1, math.floor(end / step + 1e-9))


def parse_ranges(texts: Sequence[str]) -> dict[str, tuple[float, float]]:
    """The values of a repeated `--range COLUMN=LOW,HIGH`. Raises `AnalyticsError`."""
    ranges = {}
    for name, values in by_column("--range", "LOW,HIGH", texts).items():
        match [as_number(number.strip()) for number in ",".join(values).split(",")]:
            case [float(low), float(high)] if -MAGNITUDE_MAX <= low < high <= MAGNITUDE_MAX:
                ranges[name] = low, high
            case _:
                raise AnalyticsError(
                    Message.of(
                        "invalid {--range} for {name!r}: write one lower and one higher number, such as age=0,120, "
                        "between -{magnitude_max:g} and {magnitude_max:g}",
                        name=name,
                        magnitude_max=MAGNITUDE_MAX,
                    )
                )
    return ranges


def value_range(numbers: NDArray[np.float64]) -> tuple[float, ...]:
    """The smallest and the largest value, if they differ. Only a local file's plan may have them."""
    values = numbers[np.abs(numbers) < MAGNITUDE_MAX]
    return (float(values.min()), float(values.max())) if len(values) and values.min() < values.max() else ()


def parse_grid(text: str) -> tuple[float, ...]:
    """Parse numbers such as `10,20,50`, in which `FROM:TO:STEP` stands for evenly spaced ones."""
    grid: list[float] = []
    for part in text.split(","):
        match [as_number(number.strip()) for number in part.split(":")]:
            case [float(number)]:
                grid.append(number)
            case [float(first), float(last), float(step)] if step > 0 and 0 <= (last - first) / step < TIME_GRID_MAX:
                steps = int((last - first) / step + 1e-9)
                grid += [float(f"{round(first + index * step, 12):.12g}") for index in range(steps + 1)]
            case _:
                raise AnalyticsError(
                    f"invalid numbers {part[:100]!r}: write a list such as 10,20,50, "
                    f"or FROM:TO:STEP with at most {TIME_GRID_MAX} steps, such as 30:3600:30"
                )
        if len(grid) > TIME_GRID_MAX:
            raise AnalyticsError(f"more than {TIME_GRID_MAX} numbers: use larger steps")
    return tuple(grid)


def grid_text(grid: tuple[float, ...]) -> str | None:
    """The form with `FROM:TO:STEP` that `parse_grid` reads; None if a list is about as short, or more exact."""
    steps = [f"{high - low:.8g}" for low, high in pairwise(grid)]
    parts, start = [], 0
    for step, run in groupby(steps):
        end = len(list(run)) + max(start - 1, 0)
        parts.append(f"{grid[start]:.12g}:{grid[end]:.12g}:{step}")
        start = end + 1
    text = ", ".join(parts)
    try:
        return text if 0 < LISTED_MAX * len(parts) < len(grid) and parse_grid(text) == grid else None
    except AnalyticsError:
        return None


def _bulk(numbers: NDArray[np.float64], k: int, tail_share: float = TAIL_SHARE) -> tuple[float, float] | None:
    values = np.sort(numbers[~np.isnan(numbers)])
    tail = max(k, int(tail_share * len(values)))
    if len(values) <= 2 * tail:
        return None
    low, high = float(values[tail]), float(values[-tail - 1])
    return (low, high) if max(-low, high) < MAGNITUDE_MAX / 100 else None


def _round_step(least: float, numbers: NDArray[np.float64] | None = None) -> float:
    """The next of 1, 2, 5, 10, 20, ...; at least 1 for whole numbers."""
    is_whole = numbers is not None and _are_whole(numbers)
    least = max(least, 1.0 if is_whole else 1e-12)
    power = 10.0 ** math.floor(math.log10(least))
    return next(power * factor for factor in (1, 2, 5, 10) if power * factor >= least)


def _are_whole(numbers: NDArray[np.float64]) -> bool:
    return not (np.abs(numbers - np.rint(numbers)) > 0).any()


def _multiples(step: float, first: int, last: int) -> tuple[float, ...]:
    return tuple(sorted({float(f"{index * step:.12g}") for index in range(first, last + 1)}))
