"""Types for batches of raw rows, before their cells are parsed."""

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from node.base.messages import SENTENCE, Message
from node.tables.errors import TableError
from node.tables.text_format import TextFormat

BROKEN_MAX = 10_000
"""A file with more unreadable rows than this is rejected."""
BATCH_CELLS = 1 << 19
BATCH_BYTES = 16 << 20
"""A batch ends early once it has this much text."""

Numbers = np.ndarray[tuple[int], np.dtype[np.int64]]


class StoredFloat(str):
    """The text of a cell that the file stores as a number, so that the point in 1.234 is not ambiguous."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class BrokenRow:
    """A row that cannot be read."""

    row: int
    reason: str
    """The error message. It never quotes a value."""
    is_footnote: bool = False
    """Whether the row is a single text cell, like a footnote."""


@dataclass(frozen=True, slots=True)
class Batch:
    """A batch of rows."""

    rows: Numbers
    """Each row's number in the table, from 1."""
    cells: Any
    """`pyarrow.RecordBatch`."""
    broken: tuple[BrokenRow, ...]
    """Unreadable rows found since the previous batch."""
    read_bytes: int
    """How much of the source has been read so far."""
    with_floats: frozenset[str] = frozenset()
    """The text columns that have a `StoredFloat`."""
    doubts: Mapping[str, str] = field(default_factory=dict)
    """By column, a note on cells that may have been misread. The empty name stands for whole rows."""


@dataclass(frozen=True, slots=True)
class RawTable:
    """A table whose rows can be iterated more than once."""

    names: tuple[str, ...]
    batches: Callable[[], Iterator[Batch]]
    """Raises `TableError`, and any error from reading the source."""
    notes: tuple[str, ...] = ()
    """Notes for the user about what was assumed or skipped."""
    is_hand_editable: bool = False
    """Whether the format is often edited by hand, and so may have empty rows, totals and footnotes."""
    unnamed: frozenset[str] = frozenset()
    """Generated names of the columns that have none in the file."""
    index_column: str | None = None
    """The unnamed index column, if any."""
    gaps: frozenset[str] = frozenset()
    """Missing-value markers that, judging by the file, also apply to text columns."""
    select: Callable[[tuple[str, ...]], RawTable] | None = None
    """Returns a table of some columns, if the format can read them without the others."""
    meanings: Mapping[str, str] = field(default_factory=dict)
    """The file's descriptions of its columns."""
    value_labels: Mapping[str, Mapping[float | str, str]] = field(default_factory=dict)
    """For each column whose cells are value labels, the label of each code. These cells are never reinterpreted."""
    nonresponses: Mapping[str, Mapping[float, str]] = field(default_factory=dict)
    """For each column, the codes whose value labels say that there is no value, such as "Refused", with the labels."""
    hidden_labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """For each column, the value labels of the expected values that are read as codes, by code."""
    removed_labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """For each column, the value labels of the codes that the user declared as missing, by code."""
    rounded: frozenset[str] = frozenset()
    """The columns that are stored as float32 and have values of 2²⁴ or more, although their cells have another type."""
    applied_codes: frozenset[tuple[str, str]] = frozenset()
    """(column, code) for each declared missing code that the format's reader has found and removed."""
    copy: Callable[[Numbers], Iterator[bytes]] | None = None
    """For a text file, yields its bytes with only the rows that have these sorted numbers, and blanks for the rest."""
    metadata: Mapping[bytes, bytes] = field(default_factory=dict)
    """The metadata of a Parquet file's schema."""
    repeated: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """For each name that several columns have in the file, their distinct names."""
    partial_columns: Mapping[str, str] = field(default_factory=dict)
    """For each column that some parts of a folder lack, the name of such a part."""
    summary_rows: Mapping[int, int] = field(default_factory=dict)
    """For each row with a formula over other rows of its column, its number in the sheet."""
    lines: Callable[[Numbers], Numbers] = np.asarray
    """Converts row numbers to those of the sheet or text file, which count the header and skipped rows too."""
    text_format: TextFormat | None = None
    """For a delimited file."""
    parsed_by: Hashable = None
    """All that the batches depend on besides the source, if readers with different hints can share them."""


class BrokenRows:
    """Collects unreadable rows until the next batch reports them."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._pending: list[BrokenRow] = []
        self._count = 0

    def add(self, row: BrokenRow) -> None:
        """Raises `TableError` if there are more than `BROKEN_MAX`."""
        self._count += 1
        if self._count > BROKEN_MAX:
            raise TableError(
                Message.of(
                    "{file} has more than {limit} unreadable rows, such as row {row} ({reason}): check the file format",
                    file=self._name,
                    limit=BROKEN_MAX,
                    row=row.row,
                    reason=row.reason,
                )
            )
        self._pending.append(row)

    def drain(self) -> tuple[BrokenRow, ...]:
        """Return the rows added since the last call, in ascending order."""
        rows, self._pending = tuple(self._pending), []
        return rows


def is_among(rows: Numbers, numbers: Numbers) -> NDArray[np.bool_]:
    """For each of a batch's rows, whether it has one of the numbers. Both are in ascending order."""
    if not len(rows):
        return np.zeros(0, np.bool_)
    first, end = np.searchsorted(numbers, [rows[0], rows[-1] + 1])
    return np.isin(rows, numbers[first:end])


def listed(names: Sequence[str], noun: str = "columns") -> str:
    """The first few names, for a note."""
    # "And 1 more" is no shorter than the name.
    if len(names) <= 6:
        return Message(", ").join(names)
    first = Message(", ").join(names[:5])
    more = Message(noun, name=SENTENCE)
    return Message.of("{names} and {count} more {noun}", names=first, count=len(names) - 5, noun=more)


def text_batch(
    names: tuple[str, ...], rows: list[int], columns: list[list[str | None]], broken: BrokenRows, read_bytes: int
) -> Batch:
    """Build a batch from text columns."""
    cells = pa.RecordBatch.from_arrays([pa.array(column, pa.string()) for column in columns], names=names)
    return Batch(np.array(rows, dtype=np.int64), cells, broken.drain(), read_bytes, with_floats(names, columns))


def with_floats(names: Sequence[str], columns: Sequence[Sequence[str | None]]) -> frozenset[str]:
    """The names of the columns that have a `StoredFloat`."""
    return frozenset(name for name, cells in zip(names, columns, strict=True) if StoredFloat in map(type, cells))
