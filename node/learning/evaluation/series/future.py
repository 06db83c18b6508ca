"""The rows of a forecast: each group's steps after its last label, up to the horizon.

Only the log's owner has the values of inputs that are known in advance. So a model with such inputs takes its future
rows from the log, where their label is empty. For any other model, they are generated.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import numpy as np
import pyarrow as pa

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.data.arrays import Floats, Indices, Mask
from node.learning.data.history.features import with_history
from node.learning.data.parsing import Matching, format_names, parse_rows
from node.learning.data.rows import Rows, transformed
from node.learning.data.table import all_labels, checked_batches, joined, open_columns, timeline_of, with_timeline
from node.learning.data.timeline import Timeline
from node.learning.evaluation.series.clock import Clock
from node.learning.evaluation.series.periods import group_ends, times_of
from node.learning.spec.columns import Date, Numeric
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import Span, length_of

FUTURE_ROWS_MAX: Final = 5_000_000
USUALLY_EMPTY_SHARE_MAX: Final = 0.05


@dataclass(frozen=True, slots=True)
class _Future:
    """A log with its future rows, before any features."""

    rows: Rows
    labels: Floats
    selected: Indices
    """The positions of the future rows."""
    origins: Indices
    """For each of them, a row of the file that has the same group."""
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _Horizon:
    clock: Clock
    step: Span
    steps: int


def read_future(
    recipe: Recipe, path: Path, read_as: Sequence[str], categories: Mapping[str, Sequence[str]]
) -> tuple[Rows, Indices]:
    """Return a log's rows with their features, and the positions of the future ones. Raises `LearnerError`."""
    future, _ = _read(recipe, path, read_as, categories)
    return with_history(recipe, future.rows, future.labels, "shortest"), future.selected


def future_steps(
    recipe: Recipe, path: Path, read_as: Sequence[str], categories: Mapping[str, Sequence[str]]
) -> pa.Table:
    """The group and time of each future row of `read_future`."""
    future, table = _read(recipe, path, read_as, categories)
    groups = [] if recipe.group is None else [table[recipe.group].take(future.origins)]
    times = Clock.of(recipe, read_as).cells(times_of(future.rows).part(future.selected))
    return pa.table([*groups, times], names=list(recipe.series_columns))


def _read(
    recipe: Recipe, path: Path, read_as: Sequence[str], categories: Mapping[str, Sequence[str]]
) -> tuple[_Future, pa.Table]:
    if recipe.horizon is None or recipe.history is None:
        raise LearnerError("--future needs a forecast, but this model has no horizon. Draft its job with --horizon.")
    steps = math.floor(round(length_of(recipe.horizon) / length_of(recipe.history.step), 6))
    horizon = _Horizon(Clock.of(recipe, read_as), recipe.history.step, steps)
    unweighted = recipe.model_copy(update={"weight": None})
    opened = open_columns(unweighted, path, labelled=True, read_as=read_as, in_memory=True)
    table, numbers = joined(checked_batches(path, opened.batches))
    matching = Matching.of(recipe, opened, read_as, categories)
    timeline = timeline_of(recipe, table, numbers, matching)
    labels = all_labels(recipe, table, numbers, matching)
    _, ends = group_ends(timeline, ~np.isnan(labels))
    if not len(ends):
        raise LearnerError(f"{path.name} has no {recipe.label_name} to forecast from. Add the log's latest rows.")
    log = parse_rows(recipe, recipe.columns, table, numbers, matching)
    log = with_timeline(recipe, log, timeline, matching, shows_ids=True)
    if known := [name for name in recipe.history.known if name not in recipe.series_columns]:
        future = _listed(recipe, log, labels, ends, horizon, known)
    else:
        future = _generated(recipe, log, labels, ends, horizon)
    notes = (*log.notes, *future.notes)
    if unlabelled := len(timeline.ids) - len(ends):
        notes += (
            _omitted(f"no forecast for {unlabelled:,} of {len(timeline.ids):,} groups, which have no labelled row"),
        )
    rows = replace(future.rows, notes=notes, reading=opened.notes, read_as=tuple(read_as))
    return replace(future, rows=rows), table


def _listed(recipe: Recipe, log: Rows, labels: Floats, ends: Indices, horizon: _Horizon, known: list[str]) -> _Future:
    timeline = times_of(log)
    last = timeline.part(ends)
    is_later = _is_after(timeline, last)
    is_beyond = _is_after(timeline, horizon.clock.advance(last, horizon.step, horizon.steps))
    selected = np.flatnonzero(is_later & ~is_beyond)
    if not len(selected):
        raise LearnerError(
            f"The forecast needs the future values of {format_names(known)}. Append a row for each step of the next "
            f"{recipe.horizon} to the log, with {format_names([*recipe.series_columns, *known])}, and leave "
            f"{recipe.label_name} empty."
        )
    notes = []
    if len(selected) < (expected := len(ends) * horizon.steps):
        text = Message.of(
            "the log lists only {count:,} of {expected:,} future steps; append the others to forecast them",
            count=len(selected),
            expected=expected,
        )
        notes.append(_omitted(text))
    if is_beyond.any():
        notes.append(
            _omitted(
                Message.of(
                    "left out the rows that are more than {horizon} after their group's last label",
                    horizon=recipe.horizon,
                )
            )
        )
    for name in known:
        is_empty = log.is_missing(name)
        # A column such as the name of a holiday is usually empty.
        if is_empty[selected].any() and is_empty[~is_later].mean() <= USUALLY_EMPTY_SHARE_MAX:
            template = "column {column} is empty in {count:,} of {total:,} future steps; fill it in"
            count = is_empty[selected].sum()
            notes.append(Message.finding("future-input-empty", template, column=name, count=count, total=len(selected)))
    return _Future(log, labels, selected, selected, tuple(notes))


def _generated(recipe: Recipe, log: Rows, labels: Floats, ends: Indices, horizon: _Horizon) -> _Future:
    """Copy each group's last row to its future times. Each is forecast from that row, so no copy is history."""
    if (count := len(ends) * horizon.steps) > FUTURE_ROWS_MAX:
        raise LearnerError(
            f"The forecast has {count:,} rows, but at most {FUTURE_ROWS_MAX:,} are allowed. Use fewer groups."
        )
    timeline = times_of(log)
    past = np.flatnonzero(~_is_after(timeline, timeline.part(ends)))
    origins = np.repeat(ends, horizon.steps)
    later = horizon.clock.advance(
        timeline.part(origins), horizon.step, np.tile(np.arange(1.0, horizon.steps + 1), len(ends))
    )
    rows = log.part(np.concatenate([past, origins]))
    selected = np.arange(len(past), rows.count)
    _set_times(recipe, rows, selected, later)
    notes = []
    if len(past) < log.count:
        notes.append(_omitted("left out the rows after their group's last label; to predict those, omit --future"))
    return _Future(rows, np.concatenate([labels[past], np.full(count, np.nan)]), selected, origins, tuple(notes))


def _omitted(description: str) -> str:
    return Message.finding("future-steps-omitted", "{description}", description=description)


def _set_times(recipe: Recipe, rows: Rows, selected: Indices, later: Timeline) -> None:
    timeline = times_of(rows)
    timeline.times[selected] = later.times
    if timeline.local is not None:
        timeline.local[selected] = later.local
    match recipe.sources.get(recipe.time or ""):
        case Date() as date:
            rows.numeric[date.name][selected] = later.local
        case Numeric() as counter:
            rows.numeric[counter.name][selected] = transformed(counter, later.times)


def _is_after(timeline: Timeline, limits: Timeline) -> Mask:
    """Whether each row is later than its group's row in `limits`, if there is one."""
    by_group = np.full(len(timeline.ids), np.inf)
    # The margin absorbs the rounding of fractional steps.
    by_group[limits.groups] = limits.times + 4 * np.spacing(np.abs(limits.times))
    is_later: Mask = timeline.times > by_group[timeline.groups]
    return timeline.is_placed & is_later
