"""What a draft learns about the groups and times of a table, from the proposer's options or from its structure."""

import math
import shlex
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np

from node.app.authoring.drafts.columns import Input
from node.app.authoring.drafts.errors import JobDraftError
from node.app.authoring.drafts.leakage import rank_correlation, values_of
from node.app.authoring.drafts.series.naive import check_unit, choose_naive, parse_rule
from node.base.ml.ports import LearnerError
from node.base.text import unsafe_character
from node.learning.data.arrays import Floats, Indices, RowNumbers
from node.learning.data.dates import DAY_S, HOUR_S
from node.learning.data.structure import (
    MOST,
    REGULAR_SHARE_MIN,
    REPEATED_SHARE_MAX,
    Structure,
    find_structure,
    gaps_within,
    neighbours,
    regular_share,
)
from node.learning.data.timeline import Timeline, parse_timeline
from node.learning.spec.history import Naive
from node.learning.spec.spans import Span, kind_of, length_of, span_of

MONTH_S: Final = 365.25 / 12 * DAY_S
ROUND_STEPS_S: Final = (
    *(unit * count for unit in (1, 60) for count in (1, 2, 5, 10, 15, 20, 30)),
    *(HOUR_S * count for count in (1, 2, 3, 4, 6, 8, 12, 24)),
)
USUAL_SHARE_MIN: Final = 1 / 3
"""A gap that is this frequent is the step, however many rows the log lacks."""
COMPARED_ROWS_MAX: Final = 50_000
CYCLE_STEPS: Final = range(2, 13)
"""The lengths of the cycles that a series without a calendar may have."""


@dataclass(frozen=True, slots=True)
class SeriesOptions:
    """The options `--group`, `--time`, `--horizon`, `--known`, `--naive` and `--smallest-unit`."""

    group: str | None = None
    time: str | None = None
    horizon: Span | None = None
    known: Sequence[str] = ()
    naive: str | None = None
    smallest_unit: float | None = None

    @property
    def needed(self) -> tuple[str, ...]:
        """The inputs that these options name."""
        return tuple(filter(None, (self.time, *self.known)))

    def resolved(self, column_named: Callable[[str], str], label: str, event: str | None) -> SeriesOptions:
        """Validate the options, and spell their columns as the data does. Raises `JobDraftError`."""
        given = {"--known": self.known or None, "--naive": self.naive, "--smallest-unit": self.smallest_unit}
        for option, value in given.items():
            if value is not None and self.horizon is None:
                raise JobDraftError(f"{option} applies only to a forecast; add --horizon, such as --horizon 24h")
        if self.naive is not None:
            parse_rule(self.naive)
        if self.smallest_unit is not None:
            check_unit(self.smallest_unit)
        if self.horizon is not None and self.time is None:
            raise JobDraftError("--horizon needs --time, the column of dates or the counter that orders the rows")
        if self.horizon is not None and event is not None:
            raise JobDraftError("a survival model has no forecast horizon; remove either --horizon or --event")
        group = None if self.group is None else column_named(self.group)
        time = None if self.time is None else column_named(self.time)
        known = tuple(map(column_named, self.known))
        if group is not None and group == time:
            raise JobDraftError(f"--group and --time are both {group}; for a single series, remove --group")
        for name in filter(None, (group, time, *known)):
            if name in (label, event):
                raise JobDraftError(f"the model predicts {name}, so remove it from --group, --time and --known")
        return replace(self, group=group, time=time, horizon=_parse_horizon(self.horizon), known=known)


@dataclass(frozen=True, slots=True)
class Cadence:
    """How the rows of a group are spaced."""

    step: Span
    is_regular: bool
    steps: float
    """The length of a typical group's series."""


@dataclass(frozen=True, slots=True)
class Log:
    """The groups and times of a table. The default describes independent rows."""

    options: SeriesOptions = SeriesOptions()
    detected: Structure | None = None
    """The table's structure, if the options name none."""
    groups: int | None = None
    cadence: Cadence | None = None
    why_no_cadence: str = ""
    varying: tuple[str, ...] = ()
    """The numeric columns that change within a group. Those that correlate most with the label come first."""
    naive: Naive | None = None
    """The best rule on the training rows, for a forecast of a number."""
    repeats: int = 0
    """The number of rows that have the group, the time and the label of another."""
    is_amount: bool = False
    """Whether the label of a forecast looks like a count, or like another amount that cannot be negative."""


def read_log(
    table: Any, numbers: RowNumbers, options: SeriesOptions, targets: Sequence[str], dates: Collection[str]
) -> Log:
    """Examine all rows of a `pyarrow.Table`. Raises `JobDraftError`.

    `targets` are the label and the event. `dates` are the columns of dates, which may be written as numbers.
    """
    if options.group is None and options.time is None:
        return Log(detected=_detect(table, targets))
    try:
        is_dates = options.time in dates or None
        timeline = parse_timeline(table, numbers, options.group, options.time, is_dates=is_dates, folds=True)
    except LearnerError as error:
        raise JobDraftError(str(error)) from error
    groups = None if options.group is None else len(timeline.ids)
    if options.time is None:
        return Log(options, groups=groups)
    gaps = gaps_within(timeline.groups, timeline.times)
    if not len(gaps):
        return Log(options, groups=groups, why_no_cadence=f"no series has two rows with a value in {options.time}")
    labels = _labels_of(table, targets[0])
    conflicts = _conflicts(timeline, labels)
    # Without a horizon, the label says nothing about the series: most machines don't fail on the same day.
    repeats = len(conflicts) if options.horizon is not None else np.count_nonzero(gaps == 0)
    if repeats > REPEATED_SHARE_MAX * len(gaps) or not gaps.any() or _hides_series(table, options, targets, gaps):
        pair = (conflicts if len(conflicts) else _conflicts(timeline, np.arange(float(len(labels)))))[0]
        reason = _why_repeated(timeline.numbers[pair], options, _detect(table, targets))
        return Log(options, groups=groups, why_no_cadence=reason)
    cadence = _cadence(timeline, gaps[gaps > 0])
    log = Log(options, groups=groups, cadence=cadence, varying=_varying(table, timeline, labels))
    if options.horizon is None:
        return log
    _check_horizon(options.horizon, options.time, cadence)
    cycles = [span_of(count * length_of(cadence.step), kind_of(cadence.step)) for count in CYCLE_STEPS]
    naive = choose_naive(timeline, labels, cadence.step, options.horizon, cycles)
    repeats = int(np.count_nonzero(gaps == 0)) - len(conflicts)
    return replace(log, naive=naive, repeats=repeats, is_amount=_is_amount(labels[~np.isnan(labels)]))


def _is_amount(labels: Floats) -> bool:
    """Positive fractions alone are no evidence: they may be the temperatures of a summer."""
    if (labels < 0).any():
        return False
    return bool((labels == 0).any() or (labels % 1 == 0).all())


def _labels_of(table: Any, label: str) -> Floats:
    """The label's numbers, or else a code for each class."""
    numbers = values_of(Input(label, "numeric"), table)
    return values_of(Input(label, "categorical"), table) if np.isnan(numbers).all() else numbers


def _conflicts(timeline: Timeline, labels: Floats) -> Indices:
    """The pairs of rows that have the same group and time, but different labels."""
    earlier, later = neighbours(timeline.groups, np.lexsort((labels, timeline.times, timeline.groups)))
    differs = (timeline.times[earlier] == timeline.times[later]) & (labels[later] > labels[earlier])
    return np.sort(np.stack([earlier[differs], later[differs]], axis=1), axis=1)


def _hides_series(table: Any, options: SeriesOptions, targets: Sequence[str], gaps: Floats) -> bool:
    """Whether the repeated times belong to several series whose labels mostly agree, such as rare sales."""
    if np.mean(gaps == 0) <= REPEATED_SHARE_MAX or (structure := _detect(table, targets)) is None:
        return False
    return structure.group not in (None, options.group) and structure.time == options.time


def _detect(table: Any, targets: Collection[str]) -> Structure | None:
    return find_structure(table, [*targets, *filter(unsafe_character, table.column_names)])


def _parse_horizon(horizon: Span | None) -> Span | None:
    if horizon is None:
        return None
    with suppress(ValueError):
        # On a command line, a number is text too.
        horizon = span_of(length_of(float(horizon)), "counter")
    try:
        kind_of(horizon)
    except ValueError as error:
        raise JobDraftError(f"--horizon: {error}") from error
    return horizon


def _why_repeated(pair: RowNumbers, options: SeriesOptions, structure: Structure | None) -> str:
    rows = f"rows {pair[0]} and {pair[1]}"
    columns = " and ".join(filter(None, (options.group, options.time)))
    advice = "Set --group to one column that tells the series apart, or aggregate the rows of each time"
    if structure is not None and structure.group is not None and structure.time == options.time:
        advice = f"To tell the series apart, use --group {shlex.quote(structure.group)}"
    return f"many rows have the same {columns}, such as {rows}. {advice}"


def _cadence(timeline: Timeline, gaps: Floats) -> Cadence:
    step = _usual_gap(gaps, is_dates=timeline.is_dates)
    is_regular = regular_share(gaps) >= REGULAR_SHARE_MIN or np.mean(np.isclose(gaps, step)) > USUAL_SHARE_MIN
    steps = gaps.sum() / step / len(np.unique(timeline.groups)) + 1
    span = _duration(step, gaps) if timeline.is_dates else span_of(step, "counter")
    return Cadence(span, bool(is_regular), float(steps))


def _duration(step_s: float, gaps: Floats) -> Span:
    months = round(step_s / MONTH_S)
    is_near = months > 0 and np.mean(np.abs(gaps - months * MONTH_S) < 3 * DAY_S) > 0.5
    # Calendar months differ in length, unlike steps of four weeks or 30 days.
    is_uneven = np.mean(np.abs(gaps - step_s) <= HOUR_S) < MOST
    if is_near and (is_uneven or months % 12 == 0):
        return span_of(months, "months")
    return span_of(step_s, "seconds")


def _usual_gap(gaps: Floats, *, is_dates: bool) -> float:
    """The most frequent gap or, if the times are uneven, a round number near the median."""
    values, counts = np.unique(np.round(gaps, 3 if is_dates else 9), return_counts=True)
    if counts.max() > USUAL_SHARE_MIN * len(gaps) and values[counts.argmax()] > 0:
        return float(values[counts.argmax()])
    median = float(np.median(gaps))
    if not is_dates or median < 1:
        return float(f"{median:.2g}")
    if median > DAY_S:
        return round(median / DAY_S) * DAY_S
    return min(ROUND_STEPS_S, key=lambda step: abs(math.log(step / median)))


def _check_horizon(horizon: Span, time: str, cadence: Cadence) -> None:
    step = cadence.step
    if kind_of(horizon) != kind_of(step) or length_of(horizon) < length_of(step):
        longer = span_of(6 * length_of(step), kind_of(step))
        raise JobDraftError(
            f"--horizon {horizon} does not fit {time}, whose step is {step}; use a multiple of the step, such as "
            f"--horizon {step} or --horizon {longer}"
        )
    if length_of(horizon) >= cadence.steps * length_of(step):
        raise JobDraftError(
            f"--horizon {horizon} is longer than a typical series, which has {cadence.steps:,.0f} steps of {step}; "
            "use a shorter horizon or a longer log"
        )


def _varying(table: Any, timeline: Timeline, labels: Floats) -> tuple[str, ...]:
    rows = np.random.default_rng(0).permutation(table.num_rows)[:COMPARED_ROWS_MAX]
    rows = rows[np.argsort(timeline.groups[rows], kind="stable")]
    sample, groups = table.take(rows), timeline.groups[rows]
    strengths = {}
    for name in sample.column_names:
        values = values_of(Input(name, "numeric"), sample)
        is_present = ~np.isnan(values)
        if np.any((np.diff(values[is_present]) != 0) & (np.diff(groups[is_present]) == 0)):
            strengths[name] = rank_correlation(values, labels[rows])
    return tuple(sorted(strengths, key=lambda name: -strengths[name]))
