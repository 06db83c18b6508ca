"""Recognizes a log of machines, persons or periods by its values.

Neighbouring rows of a log resemble each other, so a random split overstates a model's accuracy.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.base.column_names import named_like_person_ids
from node.base.messages import Message
from node.learning.data.arrays import Floats, Indices
from node.learning.spec.settings import Latest
from node.tables import plain, typed
from node.tables.compact_dates import times_of

ROWS_MIN: Final = 40
ROWS_MAX: Final = 200_000
"""Later rows are not examined."""
PROBED_CELLS: Final = 50
"""A column's type is inferred from this many cells."""
PROBED_ROWS: Final = 2_000
"""Most pairs of columns are ruled out on this many rows."""
END_COLUMNS: Final = 16
"""A wide table is searched in this many columns at each end."""
PAIRS_MAX: Final = 16
GROUPS_MIN: Final = 5
"""With fewer groups, a fifth of them cannot be held out."""
REPEATED_SHARE_MAX: Final = 0.02
"""Clock changes and double exports repeat a few rows' times."""
CHANCE_REPEATS_MIN: Final = 10
"""Two columns are a key by design if chance would repeat this many times as many pairs as they do."""
MOST: Final = 0.9
REGULAR_SHARE_MIN: Final = 0.75
"""Of the gaps between working days, four in five are one day."""
GAP_TOLERANCE: Final = 0.11
"""Covers the lengths of months, and the jitter of a logger."""
LIKENESS_MIN: Final = 0.5


@dataclass(frozen=True, slots=True)
class Structure:
    """The columns that say what a row of a log belongs to."""

    group: str | None
    time: str
    groups: int = 1

    @property
    def evidence(self) -> str:
        """Why the table looks like a log."""
        if self.group is None:
            return Message.of("the times in {column} are regular", column=self.time)
        return Message.of("{group} and {time} identify the rows", group=self.group, time=self.time)

    @property
    def held_out(self) -> str | Latest:
        """The split that keeps neighbouring rows together."""
        if self.group is not None and self.groups >= GROUPS_MIN:
            return self.group
        return Latest.model_construct(latest=self.time)


@dataclass(frozen=True, slots=True)
class _Key:
    """A column of texts, integers or dates."""

    name: str
    codes: Indices
    counts: Indices
    """The number of rows with each code."""
    distinct: int
    """The number of values. Each empty cell has a code of its own after theirs, so that it repeats nothing."""
    times: Floats | None
    """None for texts and person ids."""
    is_dates: bool


def find_structure(table: pa.Table, ignored: Collection[str] = ()) -> Structure | None:
    """The structure of a table, or None if its rows look independent. No column in `ignored` is part of it."""
    if table.num_rows < ROWS_MIN:
        return None
    names = dict.fromkeys([*table.column_names[:END_COLUMNS], *table.column_names[-END_COLUMNS:]])
    columns = {name: plain(table[name].slice(0, ROWS_MAX).combine_chunks()) for name in names}
    columns = {name: cells for name, cells in columns.items() if _is_scalar(cells.type)}
    keys = [key for name, cells in columns.items() if name not in ignored and (key := _key(name, cells))]
    clocks = [key for key in keys if _is_clock(key)]
    for clock in clocks:
        if len(clock.counts) >= MOST * len(clock.codes):
            return Structure(None, clock.name)
    if panel := _best_panel(keys, columns):
        by_name = {key.name: key for key in keys}
        is_state = panel.group is not None and _is_state(by_name[panel.group], by_name[panel.time])
        return Structure(None, panel.time) if is_state else panel
    for clock in clocks:
        # Several columns may name the series together, such as a store and a product.
        if np.mean(clock.counts == np.median(clock.counts)) >= MOST:
            return Structure(None, clock.name)
    return None


def gaps_within(groups: Indices, times: Floats) -> Floats:
    """The time from each row to the next one of its group. Missing times are skipped."""
    earlier, later = neighbours(groups, np.lexsort((times, groups)))
    gaps: Floats = times[later] - times[earlier]
    return gaps[~np.isnan(gaps)]


def regular_share(gaps: Floats) -> float:
    """The share of the gaps that are close to their median."""
    if not len(gaps):
        return 0.0
    median = np.median(gaps)
    return float(np.mean(np.abs(gaps - median) < GAP_TOLERANCE * median))


def _is_scalar(type_: pa.DataType) -> bool:
    kinds = (pa.types.is_string, pa.types.is_integer, pa.types.is_floating, pa.types.is_date, pa.types.is_timestamp)
    return any(is_kind(type_) for is_kind in kinds)


def _is_full(values: Any) -> bool:
    return bool(len(values) - values.null_count >= MOST * len(values))


def _floats(values: Any) -> Floats:
    return np.asarray(values.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False))


def _key(name: str, cells: Any) -> _Key | None:
    if not _is_full(cells):
        return None
    probe = cells.drop_null().slice(0, PROBED_CELLS)
    is_dates = _is_full(times_of(probe)[0])
    times = None
    if is_dates:
        times = _floats(times_of(cells)[0].cast(pa.int64()))
    elif _is_full(typed("integer", probe)[0]):
        times = None if named_like_person_ids([name]) else _floats(typed("integer", cells)[0])
    elif _is_full(typed("number", probe)[0]):
        return None
    encoded = pc.dictionary_encode(cells)
    codes = np.array(encoded.indices.fill_null(-1), np.int64)
    codes[codes < 0] = len(encoded.dictionary) + np.arange(cells.null_count)
    return _Key(name, codes, np.bincount(codes), len(encoded.dictionary), times, is_dates)


def _is_clock(key: _Key) -> bool:
    """Whether a column has evenly spaced dates. Evenly spaced integers may only number the rows."""
    if key.times is None or not key.is_dates or key.distinct < ROWS_MIN:
        return False
    return regular_share(np.diff(np.unique(key.times[~np.isnan(key.times)]))) >= REGULAR_SHARE_MIN


def _is_repeating(key: _Key) -> bool:
    """Whether a column may name groups: it has several values, and most of them repeat."""
    counts = key.counts[: key.distinct]
    return bool(not key.is_dates and key.distinct > 1 and np.mean(counts > 1) > 0.5)


def _best_panel(keys: Sequence[_Key], columns: dict[str, Any]) -> Structure | None:
    groups = [key for key in keys if _is_repeating(key)]
    pairs = [(group, time) for group in groups for time in keys if _is_panel(group, time)]
    if not pairs:
        return None
    numbers = {name: _floats(typed("number", cells)[0]) for name, cells in columns.items()}
    scores = {}
    for group, time in pairs[:PAIRS_MAX]:
        assert time.times is not None
        earlier, later = neighbours(group.codes, np.lexsort((time.times, group.codes)))
        others = [values for name, values in numbers.items() if name not in (group.name, time.name)]
        likeness = [_likeness(values[earlier], values[later]) for values in others] or [0.0]
        if not time.is_dates and group.distinct < GROUPS_MIN and max(likeness) < LIKENESS_MIN:
            continue  # A few sites or treatments, each of which numbers its own rows.
        # Two counters can swap roles. Time is the one along which the steps are even and other columns change slowly.
        evenness = regular_share(time.times[later] - time.times[earlier])
        adjacency = np.mean(later == earlier + 1)
        score = np.mean(likeness) + (evenness + adjacency) / 4
        scores[Structure(group.name, time.name, group.distinct)] = (time.is_dates, score)
    return max(scores, key=scores.__getitem__, default=None)


def _is_panel(group: _Key, time: _Key) -> bool:
    """Whether the two columns identify the rows, and `time` advances within each group."""
    if time.times is None or _repeats(group, time, PROBED_ROWS) > REPEATED_SHARE_MAX * PROBED_ROWS:
        return False
    rows = len(group.codes)
    chance_repeats = _equal_pairs(group) * _equal_pairs(time) / (rows * (rows - 1) / 2)
    repeats = _repeats(group, time, rows)
    is_key = chance_repeats >= CHANCE_REPEATS_MIN * max(repeats, 1)
    if repeats > REPEATED_SHARE_MAX * rows or not (is_key or time.is_dates):
        return False
    if regular_share(gaps_within(group.codes, time.times)) >= MOST:
        return True
    earlier, later = neighbours(group.codes, np.argsort(group.codes, kind="stable"))
    increases = np.mean(time.times[later] > time.times[earlier]) >= MOST
    # In a table that is sorted by date, the dates increase within the values of any column.
    restarts = np.count_nonzero(np.diff(time.times) < 0) >= max(2 * GROUPS_MIN, group.distinct / 4)
    return bool(increases and (is_key or restarts))


def _is_state(group: _Key, time: _Key) -> bool:
    """Whether a column's few values take turns in one series, like the weather, instead of forming lasting series."""
    if not _is_clock(time) or np.median(time.counts) > 1 or len(group.codes) < ROWS_MIN * group.distinct:
        return False
    assert time.times is not None
    ranks = np.unique(time.times, return_inverse=True)[1]
    earlier, later = neighbours(group.codes, np.lexsort((ranks, group.codes)))
    # The times that pass between a value's first and last row, for each row that it has.
    return bool(np.mean(ranks[later] - ranks[earlier]) > 1 / MOST)


def _repeats(group: _Key, time: _Key, rows: int) -> int:
    pairs = np.sort(group.codes[:rows] * len(time.counts) + time.codes[:rows])
    return int(np.count_nonzero(np.diff(pairs) == 0))


def _equal_pairs(key: _Key) -> float:
    return float(np.sum(key.counts * (key.counts - 1)) / 2)


def neighbours(groups: Indices, order: Indices) -> tuple[Indices, Indices]:
    """The earlier and the later row of each pair that is adjacent in `order` and belongs to one group."""
    is_inside = np.diff(groups[order]) == 0
    return order[:-1][is_inside], order[1:][is_inside]


def _likeness(earlier: Floats, later: Floats) -> float:
    """1 if neighbours have equal values, and 0 if they differ as much as any two rows."""
    is_complete = np.isfinite(earlier) & np.isfinite(later)
    ordered = np.sort(earlier[is_complete])
    first, second = (np.searchsorted(ordered, values[is_complete]) for values in (earlier, later))
    if not first.any():
        return 0.0
    return float(1 - np.mean(np.square(second - first)) / (2 * np.var(first)))
