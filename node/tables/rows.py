"""An open table, as `reading.open_rows` returns it."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from node.tables.raw import Batch, BrokenRow


@dataclass(frozen=True, slots=True)
class Rows:
    """A table's columns and a single-use iterator over its rows."""

    names: tuple[str, ...]
    types: Mapping[str, str]
    """Arrow's name of each column's type, valid for all rows."""
    batches: Iterator[Batch]
    """Raises `TableError`, and any error from reading the source."""
    notes: tuple[str, ...]
    """Notes for the user about what was assumed, skipped or read as missing."""
    count: int
    """The number of rows, including unreadable ones."""
    broken: BrokenRow | None
    """The first unreadable row."""
    reread: Callable[[Collection[str]], Iterator[Batch]]
    """Like `batches`, for some of the columns, without inferring their format again."""
    is_columnar: bool
    """Whether `reread` skips the other columns in the file."""
    meanings: Mapping[str, str] = field(default_factory=dict)
    """The variable labels of an SPSS, Stata or SAS file."""
    value_labels: Mapping[str, Mapping[float | str, str]] = field(default_factory=dict)
    """For each column in which value labels replace the codes, the label of each code."""
    nonresponses: Mapping[str, Mapping[float, str]] = field(default_factory=dict)
    """For each column, the codes whose value labels say that there is no value, such as "Refused", with the labels."""
    rounded: frozenset[str] = frozenset()
    """The columns of an SPSS, Stata or SAS file whose integers may have lost digits, because they are float32."""
    markers: Mapping[str, Collection[str]] = field(default_factory=dict)
    """For each column, the texts such as `?` that are read as missing values."""
    unusable: Mapping[str, str] = field(default_factory=dict)
    """For each column that has values only in rows that are not read, the error for a job or study that needs it."""
    copied: tuple[str, ...] = ()
    """The columns of a REDCap export whose values were copied from the record's other rows."""
    repeated: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """For each name that several columns have in the file, their distinct names."""
    decimal: str | None = None
    """The decimal mark of the file's numbers, if they or a hint show one."""
