"""Selects the period of a log that is scored, and checks that enough history precedes it."""

import math
import statistics
from collections.abc import Callable, Iterator
from typing import Final

import numpy as np
import pyarrow as pa

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.data.arrays import Indices, Mask
from node.learning.data.rows import Rows
from node.learning.data.timeline import Timeline
from node.learning.evaluation.reports import GROUP_CHARACTERS_MAX
from node.learning.evaluation.series.clock import Clock
from node.learning.spec.recipe import Recipe
from node.learning.spec.spans import Span, kind_of, length_of, span_of

NAMED_GROUPS_MAX: Final = 3


def times_of(rows: Rows) -> Timeline:
    """The timeline of rows whose recipe has a `time`."""
    assert rows.timeline is not None, "the reader sets it"
    return rows.timeline


def group_ends(timeline: Timeline, among: Mask | bool = True) -> tuple[Indices, Indices]:
    """The positions of the earliest and of the latest row of each group that has any."""
    rows = np.flatnonzero(timeline.is_placed & among)
    rows = rows[np.lexsort((timeline.times[rows], timeline.groups[rows]))]
    groups = timeline.groups[rows]
    return rows[np.diff(groups, prepend=-1) != 0], rows[np.diff(groups, append=-1) != 0]


def rows_since(recipe: Recipe, rows: Rows, since: str) -> Indices:
    """The positions of the rows at or after a time or a counter value. Raises `LearnerError`."""
    if recipe.time is None:
        raise LearnerError("--since needs a model whose recipe names a `time` column. Remove the earlier rows instead.")
    timeline = times_of(rows)
    if timeline.is_dates:
        start = float(Clock.of(recipe, rows.read_as).instants(pa.array([since.strip()]))[0])
        expected = "a local date or time, such as 2024-01-31 or '2024-01-31 14:30'"
    else:
        start = _number(since)
        expected = f"a number, because {recipe.time} is a counter"
    if not math.isfinite(start):
        raise LearnerError(f"--since must be {expected}; got {since!r}.")
    selected = np.flatnonzero(timeline.times >= start)
    if not len(selected):
        raise LearnerError(f"No labelled row has a {recipe.time} of {since} or later. Choose an earlier --since.")
    return selected


def history_notes(recipe: Recipe, rows: Rows, selected: Indices, advice: str, *, shows_ids: bool) -> Iterator[str]:
    """Say if the features of `selected` rows reach back beyond their group's first row."""
    if recipe.history is None:
        return
    step = recipe.history.step
    timeline = times_of(rows)
    first = timeline.part(group_ends(timeline)[0])
    used = timeline.part(selected[timeline.is_placed[selected]])
    clock = Clock.of(recipe, rows.read_as)

    def lack_history(reach: float) -> tuple[Mask, Indices]:
        """Which rows have less history than that, and the groups in which all do."""
        complete_from = clock.advance(first, step, reach / length_of(step)).times
        if recipe.horizon is None and not timeline.is_dates:
            # A counter that starts at 0 or 1, such as a machine's age, has no earlier rows to add.
            complete_from[first.times <= length_of(step)] = -np.inf
        is_early = used.times < complete_from[np.searchsorted(first.groups, used.groups)]
        return is_early, np.setdiff1d(used.groups, used.groups[~is_early])

    # A drift's long window stands for all earlier rows, and a young machine has few.
    ages = _ages(recipe, step, min)
    reach = max(ages)
    if reach:
        is_early, short = lack_history(reach)
        needs = Message.of(
            "the model's features look back {span} in column {column}",
            span=span_of(reach, kind_of(step)),
            column=recipe.time,
        )
        if len(short):
            # A new machine or product has a short series too. But if all are, the file is probably an extract.
            is_extract = lack_history(statistics.median_low(ages))[0].all()
            yield Message.finding(
                "log-too-short" if is_extract else "history-incomplete",
                "the log is too short{where}: {needs}. Predictions may be poor; add earlier rows if there are any",
                where=in_groups(recipe, used, short, shows_ids=shows_ids),
                needs=needs,
            )
        elif is_early.any():
            template = "the earliest {count:,} of {total:,} rows lack some history, because {needs}; {advice}"
            yield Message.finding(
                "history-incomplete", template, count=is_early.sum(), total=len(selected), needs=needs, advice=advice
            )

    # An extract looks like the whole log of a young machine, so only the user can tell them apart.
    drift_reach = max(_ages(recipe, step, max))
    if drift_reach > reach and len(young := lack_history(drift_reach)[1]):
        window = max((span for feature in recipe.derived for span in feature.spans), key=length_of)
        yield Message.finding(
            "log-may-be-extract",
            "the model compares recent values with their mean over {window}, but the log is shorter{where}. If it is "
            "an extract, even the latest predictions may be wrong; pass the whole log",
            window=window,
            where=in_groups(recipe, used, young, shows_ids=shows_ids),
        )


def in_groups(recipe: Recipe, timeline: Timeline, groups: Indices, *, shows_ids: bool) -> str:
    """A phrase that counts these of the timeline's groups. Empty without a group column.

    With `shows_ids`, it names the first few. An evaluation must not, because its user may have no right to see rows.
    """
    if recipe.group is None:
        return ""
    count = Message.of(" in {count:,} of {total:,} groups", count=len(groups), total=len(np.unique(timeline.groups)))
    if not shows_ids:
        return count
    names = [repr(name[:GROUP_CHARACTERS_MAX]) for name in timeline.ids.take(groups[:NAMED_GROUPS_MAX]).to_pylist()]
    more = ", ..." if len(groups) > len(names) else ""
    return count + f" ({', '.join(names)}{more})"


def _ages(recipe: Recipe, step: Span, choose: Callable[[list[float]], float]) -> list[float]:
    """The age of the oldest row that each input reads. `choose` picks one of the two windows of a drift."""
    horizon = 0 if recipe.horizon is None else length_of(recipe.horizon)
    ages = [horizon if recipe.measured else 0]
    for feature in recipe.derived:
        length = choose([length_of(span) for span in feature.spans or [step]])
        delay = 0 if feature.source in recipe.known else horizon
        if feature.summary == "lag":
            ages.append(length * max(1, math.ceil(delay / length)))
        else:
            ages.append(delay + length - (0 if feature.summary == "recent" else length_of(step)))
    return ages


def _number(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return math.nan
