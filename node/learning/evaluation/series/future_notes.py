"""Tells a log's owner which period a forecast covers, and where the log's end makes it doubtful."""

from collections.abc import Iterator
from typing import Final

import numpy as np

from node.base.messages import Message
from node.learning.data.arrays import Floats, Indices, Mask
from node.learning.data.range_errors import range_findings
from node.learning.data.ranges import outside_model
from node.learning.data.rows import Rows
from node.learning.data.split import periods
from node.learning.data.timeline import Timeline
from node.learning.evaluation.series.clock import Clock
from node.learning.evaluation.series.periods import group_ends, in_groups, times_of
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import length_of
from node.learning.spec.split_rule import HOLDOUT_DIVISOR

GAPS_SHARE_MAX: Final = 0.1
"""If more of a series' earlier rows lack a recent lag, gaps are usual in it."""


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
    yield from _empty_lags(recipe, rows, selected)


def unit_warnings(preprocessing: Preprocessing, rows: Rows, selected: Indices) -> list[str]:
    """Check the future steps' own inputs. A check of the whole log misses a unit that has changed only at its end.

    A few steps may differ from the training rows as much as one season does from the year. So most of their values must
    also be beyond all those of the log's earlier part.
    """
    future = rows.part(selected)
    is_earlier = periods(times_of(rows).times, HOLDOUT_DIVISOR) > 0
    is_earlier[selected] = False
    reasons = {
        name: f"in the future steps, {reason}"
        for name, reason in outside_model(preprocessing, future).items()
        if name in future.numeric and _are_unprecedented(future.numeric[name], rows.numeric[name][is_earlier])
    }
    return range_findings(reasons)


def _are_unprecedented(values: Floats, earlier: Floats) -> bool:
    """Zeros are the same in every unit."""
    values = values[~np.isnan(values) & (values != 0)]
    earlier = earlier[~np.isnan(earlier) & (earlier != 0)]
    if not len(earlier):
        return True
    is_beyond = (values < earlier.min()) | (values > earlier.max())
    return bool(2 * np.count_nonzero(is_beyond) > len(values))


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


def _empty_lags(recipe: Recipe, rows: Rows, selected: Indices) -> Iterator[str]:
    """Name the groups in which a recent lag of the label, of up to two horizons, is empty in most steps.

    That is no defect in a series that often has gaps, such as one without weekends.
    """
    assert recipe.horizon is not None, "it is a forecast"
    timeline = times_of(rows)
    lags = [feature for feature in recipe.derived if feature.source == recipe.label_name]
    limit = 2 * length_of(recipe.horizon)
    recent = [lag.name for lag in lags if lag.summary in ("recent", "lag") and length_of(lag.spans[0]) <= limit]
    if not recent:
        return
    lacks_lag = np.any([rows.is_missing(name) for name in recent], axis=0)
    is_future = np.zeros(rows.count, np.bool_)
    is_future[selected] = True

    def share_lacking(among: Mask) -> Floats:
        groups = timeline.groups[among]
        lacking = np.bincount(groups, lacks_lag[among], len(timeline.ids))
        shares: Floats = lacking / np.maximum(np.bincount(groups, minlength=len(timeline.ids)), 1)
        return shares

    is_steady = share_lacking(timeline.is_placed & ~is_future) <= GAPS_SHARE_MAX
    groups = np.flatnonzero(is_steady & (share_lacking(is_future) > 0.5))
    if len(groups):
        yield Message.finding(
            "recent-lags-empty",
            "most future steps lack recent lags of {label}{where}, so the forecast may be poor. Check the end of the "
            "log for a gap or a mistyped time",
            label=recipe.label_name,
            where=in_groups(recipe, timeline.part(selected), groups, shows_ids=True),
        )
