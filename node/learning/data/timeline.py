"""Reads the `group` and `time` columns, for history features, splits, baselines and drafts.

Errors name rows, never ids or times.
"""

from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.time_zones import NO_ZONE
from node.learning.data.arrays import Floats, Indices, Mask, RowNumbers
from node.learning.spec.fields import VALUE_MAX
from node.tables import TableError, as_text, fold, plain, to_canonical_type, typed
from node.tables.layout import is_na
from node.tables.normalization import normalize_text
from node.tables.persons import EXACT_ID_MAX, canonical_id
from node.tables.zones import read_times, why_refused


@dataclass(frozen=True, slots=True)
class Spelling:
    """A group's id, and the number of the first row that has it."""

    text: str
    row: int


@dataclass(frozen=True, slots=True)
class Timeline:
    """The group and the time of each row."""

    groups: Indices
    """Indices into `ids`, or -1 for an empty cell. Without a group column, all are 0."""
    ids: pa.Array
    """The canonical text of each group's id."""
    times: Floats
    """A counter, or seconds since 1970: in UTC if a zone is known, and otherwise as written. NaN means missing."""
    is_dates: bool
    numbers: RowNumbers
    """The row numbers in the file."""
    local: Floats | None = None
    """What the local clock shows at the `times`, if they are dates."""
    is_wall_clock: bool = False
    """Whether the job's times have no zone. History then goes by `local`, so that converted and local files agree."""
    namesakes: tuple[Spelling, ...] = ()
    """The first two ids that differ only in case or spacing, if there are any."""

    @property
    def is_placed(self) -> Mask:
        """Whether each row has both a group and a time."""
        return (self.groups >= 0) & ~np.isnan(self.times)

    def part(self, selection: np.ndarray[Any, Any]) -> Timeline:
        """Return the rows that these indices or this mask select."""
        return replace(
            self,
            groups=self.groups[selection],
            times=self.times[selection],
            numbers=self.numbers[selection],
            local=None if self.local is None else self.local[selection],
        )


def parse_timeline(
    table: pa.Table,
    numbers: RowNumbers,
    group: str | None,
    time: str | None,
    *,
    is_dates: bool | None = None,
    lenient: bool = False,
    folds: bool = False,
    zone: str | None = None,
    file_zone: str = "",
) -> Timeline:
    """Parse the columns `group` and `time`. `zone` and `file_zone` are those of `read_times`.

    By default, the times are a counter if most cells are numbers. An invalid cell raises `LearnerError`, or counts as
    missing if `lenient`. With `folds`, ids that differ only in case or spacing are one group.
    """
    timeline = Timeline(np.zeros(len(numbers), np.int64), pa.array([""]), np.full(len(numbers), np.nan), False, numbers)
    if group is not None:
        timeline = _with_groups(timeline, _Column(group, table[group].combine_chunks(), numbers, lenient))
        timeline = _with_namesakes(timeline, folds=folds)
    if time is None:
        return timeline
    column = _Column(time, plain(table[time].combine_chunks()), numbers, lenient)
    if is_dates is None:
        is_dates = 2 * len(typed("number", column.cells)[0].drop_null()) < len(column.cells.drop_null())
    return _with_dates(timeline, column, zone, file_zone) if is_dates else _with_counter(timeline, column)


def encode_ids(cells: pa.Array) -> pa.DictionaryArray:
    """Dictionary-encode a column of ids, so that `canonical_id` can read its distinct values, including null."""
    cells = as_text(cells) if pa.types.is_temporal(cells.type) else plain(cells)
    cells = normalize_text(cells) if pa.types.is_string(cells.type) else cells
    return cells.dictionary_encode(null_encoding="encode")


@dataclass(frozen=True, slots=True)
class _Column:
    name: str
    cells: pa.Array
    numbers: RowNumbers
    lenient: bool

    def reject_where(self, invalid: Mask, reason: str) -> None:
        if invalid.any() and not self.lenient:
            raise LearnerError(Message(f"Column {self.name}, row {self.numbers[invalid.argmax()]}: ", reason, "."))


def _with_groups(timeline: Timeline, column: _Column) -> Timeline:
    cells = to_canonical_type(column.cells)
    if pa.types.is_nested(cells.type):
        raise LearnerError(f"Column {column.name} has type {cells.type}, but a group's id must be a number or text.")
    encoded = encode_ids(cells)
    codes = encoded.indices.to_numpy()
    exact_max = EXACT_ID_MAX.get(cells.type, 0)
    texts: list[str | None] = []
    invalid: dict[int, str] = {}
    for code, value in enumerate(encoded.dictionary.to_pylist()):
        try:
            texts.append(_id_of(value, exact_max))
        except ValueError as error:
            texts.append(None)
            invalid[code] = str(error)
    if invalid:
        column.reject_where(codes == min(invalid), invalid[min(invalid)])
    ids = pa.array(texts, pa.string()).dictionary_encode()
    return replace(timeline, groups=np.asarray(ids.indices.fill_null(-1), np.int64)[codes], ids=ids.dictionary)


def _with_namesakes(timeline: Timeline, *, folds: bool) -> Timeline:
    """Find the ids that are spellings of one name, and merge them if `folds`."""
    texts = timeline.ids.to_pylist()
    codes_by_name: dict[str, list[int]] = {}
    for code, text in enumerate(texts):
        codes_by_name.setdefault(fold(text), []).append(code)
    if len(codes_by_name) == len(texts):
        return timeline
    pair = next(codes for codes in codes_by_name.values() if len(codes) > 1)[:2]
    namesakes = tuple(Spelling(texts[code], int(timeline.numbers[np.argmax(timeline.groups == code)])) for code in pair)
    if not folds:
        return replace(timeline, namesakes=namesakes)
    counts = np.bincount(timeline.groups[timeline.groups >= 0], minlength=len(texts))
    # The extra entry is for the rows without a group.
    merged = np.full(len(texts) + 1, -1)
    ids = []
    for number, codes in enumerate(codes_by_name.values()):
        merged[codes] = number
        # A split hashes the id, so a few mistyped rows must not rename the group.
        commonest = min(codes, key=lambda code: (-counts[code], texts[code]))
        ids.append(texts[commonest])
    return replace(timeline, groups=merged[timeline.groups], ids=pa.array(ids, pa.string()), namesakes=namesakes)


def _id_of(value: Any, exact_max: int) -> str | None:
    if value in (None, ""):
        return None
    if isinstance(value, str) and is_na(value):
        # The reader has kept it, so it is a name, such as NA for North America.
        return value
    return canonical_id(value, exact_max)


def _with_dates(timeline: Timeline, column: _Column, zone: str | None, file_zone: str) -> Timeline:
    try:
        times = read_times(column.cells, zone, file_zone)
    except TableError as error:
        raise LearnerError(f"Column {column.name}: {error}.") from error
    advice = "write it as 2024-01-31 or 2024-01-31 14:30. For a counter, the job's step must be a number, such as 1"
    column.reject_where(times.invalid, f"not a date; {advice}")
    column.reject_where(times.refused, why_refused(zone))
    return replace(timeline, times=times.instants, local=times.local, is_dates=True, is_wall_clock=zone == NO_ZONE)


def _with_counter(timeline: Timeline, column: _Column) -> Timeline:
    values, is_text = typed("number", column.cells)
    times = np.asarray(values.fill_null(np.nan), np.float64)
    invalid = np.asarray(is_text) | (np.abs(times) > VALUE_MAX)
    column.reject_where(invalid, 'not a number; correct it. For dates, the job\'s step must have a unit, such as "1h"')
    return replace(timeline, times=np.where(invalid, np.nan, times))
