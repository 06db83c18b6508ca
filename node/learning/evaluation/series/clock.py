"""Moves and writes the times of a log, in the time zone of its recipe."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import timedelta, timezone

import numpy as np
import pyarrow as pa

from node.base.read_hints import zone_choice
from node.base.time_zones import NO_ZONE
from node.learning.data.arrays import Floats
from node.learning.data.dates import DAY_S
from node.learning.data.timeline import Timeline
from node.learning.spec.columns import Date
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import Span, kind_of, length_of
from node.tables.zones import read_times, utc_offsets


@dataclass(frozen=True, slots=True)
class Clock:
    """The local clock of a log."""

    zone: str
    """Empty if no zone is known."""

    @staticmethod
    def of(recipe: Recipe, read_as: Sequence[str]) -> Clock:
        """The zone of the recipe's time column, or else the one that the file's owner named."""
        column = recipe.sources.get(recipe.time or "")
        if isinstance(column, Date) and column.zone is not None and column.zone != NO_ZONE:
            return Clock(column.zone)
        return Clock(zone_choice(read_as))

    def advance(self, timeline: Timeline, step: Span, counts: Floats | float) -> Timeline:
        """Move each row by its count of steps. Days and months follow the local calendar, as in `Series`."""
        lengths = np.broadcast_to(length_of(step) * counts, timeline.times.shape)
        if timeline.local is None:
            return replace(timeline, times=timeline.times + lengths)
        if kind_of(step) == "months":
            return self._at_local(timeline, _add_months(timeline.local, lengths))
        if length_of(step) % DAY_S == 0 or not self.zone:
            return self._at_local(timeline, timeline.local + lengths)
        times = timeline.times + lengths
        return replace(timeline, times=times, local=times + utc_offsets(times, self.zone))

    def instants(self, cells: pa.Array) -> Floats:
        """Read dates and times. Those without an offset are local, and invalid ones are NaN."""
        return read_times(cells, self.zone or NO_ZONE, self.zone).instants

    def cells(self, timeline: Timeline) -> pa.Array:
        """The times as a column. With a zone, they are ISO 8601 text, so that every file format keeps the offset."""
        if timeline.local is None:
            is_whole = (timeline.times % 1 == 0).all()
            return pa.array(timeline.times.astype(np.int64) if is_whole else timeline.times.round(12))
        local = _timestamps(timeline.local)
        if self.zone:
            zones = (timezone(timedelta(seconds=offset)) for offset in utc_offsets(timeline.times, self.zone))
            pairs = zip(local.to_pylist(), zones, strict=True)
            return pa.array([time.replace(tzinfo=zone).isoformat() for time, zone in pairs])
        if (timeline.local % DAY_S == 0).all():
            return local.cast(pa.date32())
        return local.cast(pa.timestamp("s")) if (timeline.local % 1 == 0).all() else local

    def _at_local(self, timeline: Timeline, local: Floats) -> Timeline:
        return replace(timeline, times=self.instants(_timestamps(local)), local=local)


def _timestamps(seconds: Floats) -> pa.Array:
    return pa.array(np.rint(seconds * 1e6).astype(np.int64), pa.timestamp("us"))


def _add_months(seconds: Floats, counts: Floats) -> Floats:
    """Keep the day of the month if it exists. A month's last day stays the last."""
    days = (seconds // DAY_S).astype(np.int64)
    months = days.astype("datetime64[D]").astype("datetime64[M]").astype(np.int64)

    def first_day(later: Floats | int) -> Floats:
        moved = np.rint(months + later).astype(np.int64).astype("datetime64[M]")
        return np.asarray(moved.astype("datetime64[D]").astype(np.int64), np.float64)

    last = first_day(counts + 1) - 1
    same = np.minimum(first_day(counts) + days - first_day(0), last)
    return np.asarray(np.where(days + 1 == first_day(1), last, same) * DAY_S + seconds % DAY_S)
