"""Divides one table among simulated members, without tearing apart what the job's splits and history keep together."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa

from node.base.ml.ports import LearnerError
from node.learning.data.arrays import Indices
from node.learning.data.holdout import Splitter
from node.learning.data.rows import Rows
from node.learning.data.split import deal, periods
from node.learning.data.timeline import Timeline, parse_timeline
from node.learning.spec.recipe import Recipe
from node.learning.spec.split_rule import ByGroup, ByTime, split_rule
from node.tables.matching import match_names

_GROUPS_MIN: Final = 2
"""A member needs one group to train on, and one to hold out."""


def table_splitter(recipe: Recipe, table: pa.Table, path: Path, read_as: Sequence[str]) -> Splitter:
    """The splitter of all rows that `read_table` read from `path`. Raises `LearnerError`."""
    timeline = _timeline(recipe, table, recipe.group, recipe.time)
    return Splitter(recipe, Rows(len(table), {}, {}, None, (), read_as=tuple(read_as), timeline=timeline), path)


def deal_table(
    recipe: Recipe | None,
    table: pa.Table,
    classes: np.ndarray[Any, Any],
    count: int,
    skew: float | None,
    seed: int,
    note: Callable[[str], None] = lambda _note: None,
) -> Indices:
    """Each row's member. Members get whole groups, or else periods of a series, or else rows. Raises `LearnerError`."""
    if recipe is None or count == 1:
        return deal(classes, count, skew, seed)
    rule = split_rule(recipe)
    column = rule.column if isinstance(rule, ByGroup) else recipe.group
    if (timeline := _timeline(recipe, table, column, None)) is not None:
        # A row without an id is a group of its own.
        ids = np.where(timeline.groups < 0, -1 - np.arange(len(table)), timeline.groups)
        distinct, groups = np.unique(ids, return_inverse=True)
        places = deal(_commonest(classes, groups), count, skew, seed)
        fewest = np.bincount(places, minlength=count).min()
        if fewest < _GROUPS_MIN and not recipe.series_fields:
            note(
                f"column {column} has too few groups ({len(distinct)}) for {count} sites, so they get random rows. One "
                "may train on a group that another holds out, which overstates the scores; use fewer sites"
            )
            return deal(classes, count, skew, seed)
        if fewest:
            return places[groups]
        if not isinstance(rule, ByTime):
            raise LearnerError(
                f"Column {column} has too few groups ({len(distinct)}) for {count} members, who each get whole "
                "groups. Use fewer members."
            )
    if (timeline := _timeline(recipe, table, None, recipe.time)) is None:
        return deal(classes, count, skew, seed)
    if skew is not None:
        raise LearnerError(f"Each member gets one period of {recipe.time}, so --skew cannot apply. Remove it.")
    places = count - 1 - periods(timeline.times, count)
    if len(np.unique(places)) < count:
        raise LearnerError(f"Column {recipe.time} has too few valid times for {count} members. Use fewer members.")
    return places


def _timeline(recipe: Recipe, table: pa.Table, group: str | None, time: str | None) -> Timeline | None:
    """None unless the table has these columns. The job reports what is missing or invalid, if it needs them."""
    names = [name for name in (group, time) if name is not None]
    renames = match_names(names, table.column_names)
    table = table.rename_columns([renames.get(name, name) for name in table.column_names])
    if not names or not set(names) <= set(table.column_names):
        return None
    folds = recipe.fold_groups and group == recipe.group
    return parse_timeline(table, np.arange(1, len(table) + 1), group, time, lenient=True, folds=folds)


def _commonest(classes: np.ndarray[Any, Any], groups: Indices) -> Indices:
    """The number of each group's most frequent class."""
    distinct, codes = np.unique(classes, return_inverse=True)
    pairs, counts = np.unique(groups * len(distinct) + codes, return_counts=True)
    owners, codes = np.divmod(pairs[np.argsort(-counts, kind="stable")], len(distinct))
    return np.asarray(codes[np.unique(owners, return_index=True)[1]], np.int64)
