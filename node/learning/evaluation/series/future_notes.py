"""Tells a log's owner which period a forecast covers, and where the log's end makes it doubtful."""

from collections.abc import Iterator

import numpy as np

from node.base.messages import Message
from node.learning.data.arrays import Indices
from node.learning.data.range_errors import range_findings
from node.learning.data.ranges import outside_model
from node.learning.data.rows import Rows
from node.learning.data.timeline import Timeline
from node.learning.evaluation.series.clock import Clock
from node.learning.evaluation.series.periods import group_ends, in_groups, times_of
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import length_of


def future_notes(recipe: Recipe, rows: Rows, selected: Indices) -> Iterator[str]:
    """Describe the result of `read_future`."""
    future = rows.part(selected)
    clock = Clock.of(recipe, rows.read_as)
    timeline = times_of(future)
    period = f"the forecast covers {_period(clock, timeline)}"
    if len(np.unique(timeline.times[group_ends(timeline)[0]])) > 1:
        period += ", but each group gets only the steps after its own last label"
    yield period
    yield from _other_periods(recipe, clock, timeline)
    yield from _empty_lags(recipe, future)


def unit_warnings(preprocessing: Preprocessing, rows: Rows, selected: Indices) -> list[str]:
    """Check the future steps' own inputs. A check of the whole log misses a unit that has changed only at its end."""
    outside = outside_model(preprocessing, rows.part(selected))
    outside.pop(preprocessing.recipe.label_name, None)
    return range_findings({name: f"in the future steps, {reason}" for name, reason in outside.items()})


def _period(clock: Clock, timeline: Timeline) -> str:
    ends = np.unique(timeline.times, return_index=True)[1][[0, -1]]
    first, last = clock.cells(timeline.part(ends)).to_pylist()
    return str(first) if first == last else f"{first} to {last}"


def _other_periods(recipe: Recipe, clock: Clock, future: Timeline) -> Iterator[str]:
    """Name the groups whose forecast starts at least a horizon before or after that of the median group."""
    assert recipe.horizon is not None, "it is a forecast"
    if not future.is_dates:
        return  # Each group may have its own counter, such as a machine's age.
    starts = future.part(group_ends(future)[0])
    limits = clock.advance(starts, recipe.horizon, 1).times
    median = np.argsort(starts.times)[len(limits) // 2]
    is_stale = limits <= starts.times[median]
    is_ahead = starts.times >= limits[median]
    for differs in filter(np.any, (is_stale, is_ahead)):
        yield Message.finding(
            "forecast-periods-differ",
            "the forecast starts at {start}{where}, but at {usual}{elsewhere}. Check the end of the log for missing "
            "rows and mistyped times",
            start=_period(clock, starts.part(differs)),
            where=in_groups(recipe, starts, starts.groups[differs], shows_ids=True),
            usual=_period(clock, starts.part(~is_stale & ~is_ahead)),
            elsewhere=in_groups(recipe, starts, starts.groups[~is_stale & ~is_ahead], shows_ids=True),
        )


def _empty_lags(recipe: Recipe, future: Rows) -> Iterator[str]:
    """Name the groups in which a recent lag of the label, of up to two horizons, is empty in most steps."""
    assert recipe.horizon is not None, "it is a forecast"
    timeline = times_of(future)
    lags = [feature for feature in recipe.derived if feature.source == recipe.label_name]
    limit = 2 * length_of(recipe.horizon)
    recent = [lag.name for lag in lags if lag.summary in ("recent", "lag") and length_of(lag.spans[0]) <= limit]
    if not recent:
        return
    lacks_lag = np.any([future.is_missing(name) for name in recent], axis=0)
    groups = np.flatnonzero(2 * np.bincount(timeline.groups, lacks_lag) > np.bincount(timeline.groups))
    if len(groups):
        yield Message.finding(
            "recent-lags-empty",
            "most future steps lack recent lags of {label}{where}, so the forecast may be poor. Check the end of the "
            "log for a gap or a mistyped time",
            label=recipe.label_name,
            where=in_groups(recipe, timeline, groups, shows_ids=True),
        )
