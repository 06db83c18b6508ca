"""Looks up the earlier rows of each row's group, by time.

Rows are sorted once and then searched. There is no grid of time steps, so a gap costs no memory. A row's result depends
only on those rows of its own group that are at least its lead old.
"""

import math
from typing import Any, Final

import numpy as np

from node.learning.data.arrays import Floats, Indices, Mask
from node.learning.data.dates import DAY_S, HOUR_S
from node.learning.data.history.windows import Statistic, ratio, summarize
from node.learning.data.timeline import Timeline
from node.learning.spec.spans import Span, kind_of, length_of

STEP_DIGITS: Final = 3
"""Fractional times are rounded to at least so many digits of the step, so that 0.3 - 0.1 equals 0.2."""
SEARCHES_CACHED_MAX: Final = 8
NEAR_MISS_STEPS: Final = 0.05
NIGHT_S: Final = (22 * HOUR_S, 6 * HOUR_S)
"""The start and the length of the period in which countries set their clocks back."""

Lead = Span | Floats | None
"""How long before a row's time its forecast is made: one span for all rows, a length for each, or None for 0."""
_Ticks = float | Floats
"""One length for all rows, or one for each sorted row."""


class Series:
    """A timeline in order. Methods take and return a value for each of the timeline's rows, with NaN for missing.

    A row without a group or a time has no history, and is in no other row's. Where one value is needed from several
    rows with the same time, it is their mean or, with `is_code`, their maximum. So the rows' order doesn't matter.
    """

    def __init__(self, timeline: Timeline, step: Span) -> None:
        self._count = len(timeline.times)
        self._scale = 10.0 ** max(STEP_DIGITS, STEP_DIGITS - math.floor(math.log10(length_of(step))))
        if kind_of(step) == "counter" and length_of(step) >= 10**STEP_DIGITS:
            # A counter such as the nanoseconds since 1970 has no digits to spare.
            self._scale = 1.0
        self._step = self._ticks_of(step)
        placed = np.flatnonzero(timeline.is_placed)
        ticks = np.rint(_clock(timeline, step, placed) * self._scale)
        self._distinct, ranks = np.unique(ticks, return_inverse=True)
        # One integer orders the rows by group and then by time.
        keys = timeline.groups[placed] * len(self._distinct) + ranks
        order = np.argsort(keys, kind="stable")
        self._rows = placed[order]
        self._keys = keys[order]
        self._ranks = ranks[order]
        self._ticks = ticks[order]
        is_first = np.diff(self._keys - self._ranks, prepend=-1) > 0
        self._group_starts = _latest_where(is_first)
        self._is_new_time = np.diff(self._keys, prepend=-1) > 0
        self._searches: dict[float | bytes, Indices] = {}
        self._may_be_second_pass = np.zeros(len(order), np.bool_)
        if timeline.local is not None and kind_of(step) == "seconds" and length_of(step) <= HOUR_S:
            self._may_be_second_pass = (timeline.local[self._rows] - NIGHT_S[0]) % DAY_S < NIGHT_S[1]

    @property
    def times(self) -> Floats:
        """Numbers that are equal for rows with the same time."""
        return self._unsorted(self._ticks)

    def observations(self, values: Floats, *, is_code: bool = False) -> Floats:
        """Keep one value for each group and time, and make the others missing.

        At night, values that disagree may be the two passes of an hour that the clock repeats. Neither is kept,
        because a forecast for the first pass must not see the second.
        """
        if self._is_new_time.all():
            return values
        is_unclear = self._may_be_second_pass & self._disagrees(values)
        return self._unsorted(self._merged(values, is_code), self._is_new_time & ~is_unclear)

    def is_at_night(self, rows: Indices) -> Mask:
        """Whether each of these rows may be in an hour that the clock repeats."""
        return np.isin(rows, self._rows[self._may_be_second_pass])

    def steps_after_last(self, values: Floats) -> Floats:
        """Return the number of whole steps since the group's final value, for the rows that are later than that."""
        present = np.flatnonzero(~np.isnan(values[self._rows]))
        final = np.full(len(self._rows), -np.inf)
        np.maximum.at(final, self._group_starts[present], self._ticks[present])
        ages = self._ticks - final[self._group_starts]
        return self._unsorted(np.floor(ages / self._step), ages > 0)

    def repeats(self, differing: Floats | None = None) -> tuple[Indices, Indices]:
        """Return the indices of pairs of rows that have the same group and time, and not the same `differing` value."""
        is_repeat = ~self._is_new_time
        later = np.flatnonzero(is_repeat if differing is None else is_repeat & self._disagrees(differing))
        return self._rows[later - 1], self._rows[later]

    def gaps(self) -> Floats:
        """Return the number of steps between each two successive times of a group."""
        later = np.flatnonzero(self._is_new_time & (self._group_starts < np.arange(len(self._rows))))
        steps: Floats = (self._ticks[later] - self._ticks[later - 1]) / self._step
        return steps

    def near_misses(self, horizon: Span) -> int:
        """Count the rows that cannot use an earlier row because it is only just within the horizon."""
        age = self._ticks_of(horizon)
        shortfalls = age - (self._ticks - self._ticks[self._ends(age)])
        return int(np.count_nonzero(shortfalls < NEAR_MISS_STEPS * self._step))

    def lag(self, values: Floats, span: Span, lead: Lead, *, is_code: bool = False) -> Floats:
        """Return the value `span` earlier or, if that is within the lead, at the least multiple of it that is not."""
        season = self._ticks_of(span)
        age = self._age_of(lead)
        return self._nearest(values, season * np.maximum(np.ceil(age / season), 1), age, is_code)

    def recent(self, values: Floats, span: Span, lead: Lead, *, is_code: bool = False) -> Floats:
        """Return the value `span` before the forecast is made."""
        age = self._age_of(lead)
        return self._nearest(values, age + self._ticks_of(span), age, is_code)

    def latest(self, values: Floats, lead: Lead, *, is_code: bool = False) -> Floats:
        """Return the value of the latest row that is at least the lead old, even if it is missing."""
        positions = self._ends(self._age_of(lead)) - 1
        return self._unsorted(self._merged(values, is_code)[positions], positions >= self._group_starts)

    def last(self, values: Floats, lead: Lead, *, is_code: bool = False) -> Floats:
        """Like `latest`, but skip missing values."""
        merged = self._merged(values, is_code)
        positions = np.append(-1, _latest_where(~np.isnan(merged)))[self._ends(self._age_of(lead))]
        return self._unsorted(merged[positions], positions >= self._group_starts)

    def rolling(self, statistic: Statistic, values: Floats, window: Span | None, lead: Lead) -> Floats:
        """Summarize the values in (time - lead - window, time - lead], or without a window, all up to its end."""
        age = self._age_of(lead)
        starts = self._group_starts if window is None else self._ends(age + self._ticks_of(window))
        ends = self._ends(age)
        if not isinstance(age, np.ndarray):
            return self._unsorted(summarize(statistic, values[self._rows], starts, ends))
        order = np.argsort(starts + ends, kind="stable")
        summaries = np.empty(len(order))
        summaries[order] = summarize(statistic, values[self._rows], starts[order], ends[order])
        return self._unsorted(summaries)

    def count(self, values: Floats, lead: Lead) -> Floats:
        """Count the group's values that are at least the lead old."""
        totals = np.append(0.0, np.cumsum(~np.isnan(values[self._rows])))
        return self._unsorted(totals[self._ends(self._age_of(lead))] - totals[self._group_starts])

    def _nearest(self, values: Floats, lag: _Ticks, age: _Ticks, is_code: bool) -> Floats:
        """The value nearest to `lag` earlier, within an interval of one step that ends by `age` earlier."""
        age_min = np.maximum(lag - self._step / 2, age)
        after = self._ends(lag)
        before = after - 1
        age_before = self._ticks - self._ticks[before]
        age_after = self._ticks - self._ticks[after]
        is_near = age_before < age_min + self._step
        if np.any(lag == age_min):
            # Jitter may put the nearest row within the lead, so the previous step stands in for it. Whether that row
            # exists is not known yet: only the earlier times can tell jitter from a gap.
            is_near |= (lag == age_min) & self._is_irregular()[before] & (age_before < lag + 1.5 * self._step)
        fits_before = (before >= self._group_starts) & is_near
        fits_after = age_after >= age_min
        takes_after = fits_after & (~fits_before | (lag - age_after < age_before - lag))
        return self._unsorted(self._merged(values, is_code)[before + takes_after], fits_before | fits_after)

    def _disagrees(self, values: Floats) -> Mask:
        """For each sorted row, whether the rows with its group and time have several values."""
        differs: Mask = self._merged(values, is_code=True) + self._merged(-values, is_code=True) > 0
        return differs

    def _is_irregular(self) -> Mask:
        """For each sorted row, whether any two times of its group so far are not whole steps apart."""
        is_off_step = np.diff(self._ticks, prepend=0) % self._step != 0
        return _latest_where(is_off_step) > self._group_starts

    def _ticks_of(self, span: Span) -> float:
        return float(round(length_of(span) * self._scale))

    def _age_of(self, lead: Lead) -> _Ticks:
        if isinstance(lead, np.ndarray):
            return np.asarray(np.rint(lead[self._rows] * self._scale))
        return 0.0 if lead is None else self._ticks_of(lead)

    def _ends(self, age: _Ticks) -> Indices:
        """For each sorted row, the position that follows the rows of its group that are at least this much older."""
        key = age.tobytes() if isinstance(age, np.ndarray) else age
        if key not in self._searches:
            if len(self._searches) == SEARCHES_CACHED_MAX:
                self._searches.popitem()
            if isinstance(age, np.ndarray):
                ranks = np.searchsorted(self._distinct, self._ticks - age, "right")
            else:
                ranks = np.searchsorted(self._distinct, self._distinct - age, "right")[self._ranks]
            if np.any(age):
                # Subtracting from a huge time may not change it, but no row is older than itself.
                ranks = np.minimum(ranks, self._ranks)
            self._searches[key] = np.searchsorted(self._keys, self._keys - self._ranks + ranks)
        return self._searches[key]

    def _merged(self, values: Floats, is_code: bool) -> Floats:
        """Sort the values, and give all rows with the same group and time one value."""
        values = np.asarray(values[self._rows])
        if self._is_new_time.all():
            return values
        starts = np.flatnonzero(self._is_new_time)
        if is_code:
            merged = np.fmax.reduceat(values, starts)
        else:
            counts = np.add.reduceat(~np.isnan(values), starts, dtype=np.float64)
            merged = ratio(np.add.reduceat(np.nan_to_num(values), starts), counts)
        return np.repeat(merged, np.diff(starts, append=len(values)))

    def _unsorted(self, values: Floats, is_found: Mask | None = None) -> Floats:
        result = np.full(self._count, np.nan)
        result[self._rows] = values if is_found is None else np.where(is_found, values, np.nan)
        return result


def _clock(timeline: Timeline, step: Span, rows: Indices) -> np.ndarray[Any, Any]:
    """The rows' times in the step's unit. Days and months follow the local calendar, where a day may have 23 hours."""
    local = timeline.times if timeline.local is None else timeline.local
    if kind_of(step) == "months":
        return np.floor(local[rows]).astype(np.int64).astype("datetime64[s]").astype("datetime64[M]").astype(np.int64)
    return local[rows] if timeline.is_wall_clock or length_of(step) % DAY_S == 0 else timeline.times[rows]


def _latest_where(mask: Mask) -> Indices:
    """For each position, the latest one up to it where `mask` is true, or -1."""
    return np.maximum.accumulate(np.where(mask, np.arange(len(mask)), -1))
