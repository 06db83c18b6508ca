"""Infers a draft schema from a table: each column's type, range, categories and missing values.

The draft leaks information about the data, so it is written to a file and the owner decides what to publish.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from node.tables.errors import TableError
from node.tables.rows import Rows
from node.tables.typed import as_text, plain, typed

TYPES = ("integer", "number", "boolean", "date", "time", "text")
"""The narrowest first."""
CATEGORIES_MAX = 32
"""Text columns with more distinct values have no categories."""
CODES_MAX = 5
"""Integer columns with more distinct values are treated as quantities, not category codes."""


@dataclass(slots=True)
class DraftColumn:
    """Running statistics for one column."""

    name: str
    values: int = 0
    missing: int = 0
    least: float | int | None = None
    """The minimum of a numeric column."""
    most: float | int | None = None
    """The maximum of a numeric column."""
    types: list[str] = field(default_factory=lambda: list(TYPES))
    """The types that match every value so far, the narrowest first."""
    counts: Counter[str] | None = field(default_factory=Counter)
    """Row count per distinct value; None if there are too many values."""
    meaning: str = ""
    """The file's description of the column."""
    value_labels: Mapping[float | str, str] = field(default_factory=dict)
    """The label of each code, if the cells are value labels."""
    markers: Collection[str] = ()
    """See `Rows.markers`."""

    @property
    def type(self) -> str:
        """The narrowest matching type; `text` if the column is empty, or none matches."""
        return self.types[0] if self.values and self.types else "text"

    @property
    def categories(self) -> tuple[str, ...]:
        """The distinct values in ascending order if they are few enough to be categories; else empty."""
        categories_max = {"text": CATEGORIES_MAX, "integer": CODES_MAX}.get(self.type, 0)
        if self.counts is None or not 0 < len(self.counts) <= categories_max or 2 * len(self.counts) > self.values:
            return ()
        if self.type == "text":
            return tuple(sorted(self.counts))
        whole = {text.split(".")[0] for text in self.counts}
        # Only single digits count as codes: a few distinct amounts of money are not categories.
        return tuple(sorted(whole)) if len(whole) > 1 and all(len(digit) == 1 for digit in whole) else ()

    def rows_of(self, category: str) -> int:
        """How many rows have this category."""
        counts = self.counts or Counter()
        if self.type == "integer":
            return sum(count for text, count in counts.items() if text.split(".")[0] == category)
        return counts[category]


def draft_columns(rows: Rows, progress: Any = lambda read_bytes: None) -> tuple[DraftColumn, ...]:
    """Draft every column from all rows. `progress` is called with the number of bytes read so far.

    Raises `TableError`, also if any row cannot be read: a draft without it could be wrong.
    """
    if rows.broken is not None:
        raise TableError(f"row {rows.broken.row} cannot be read ({rows.broken.reason}): fix or delete it")
    columns = {
        name: DraftColumn(name, meaning=rows.meanings.get(name, ""), markers=rows.markers.get(name, ()))
        for name in rows.names
    }
    for batch in rows.batches:
        for name, cells in zip(batch.cells.schema.names, batch.cells.columns, strict=True):
            _update_column(columns[name], plain(cells))
        progress(batch.read_bytes)
    return tuple(columns.values())


def _update_column(column: DraftColumn, cells: Any) -> None:
    column.missing += cells.null_count
    column.values += len(cells) - cells.null_count
    if pa.types.is_boolean(cells.type):
        # Parquet booleans would otherwise also be accepted as numbers.
        column.types = [kind for kind in column.types if kind not in ("integer", "number")]
    values_by_type: dict[str, Any] = {}
    for kind in column.types:
        if kind == "number" and "integer" in values_by_type:
            values_by_type[kind] = values_by_type["integer"]
            continue
        values, invalid = typed(kind, cells)
        if not pc.any(invalid).as_py():
            values_by_type[kind] = values
    column.types = list(values_by_type)
    for kind in ("integer", "number"):
        if kind in values_by_type:
            extremes = pc.min_max(values_by_type[kind]).as_py()
            bounds = [end for end in (column.least, column.most, extremes["min"], extremes["max"]) if end is not None]
            column.least, column.most = (min(bounds), max(bounds)) if bounds else (None, None)
            break
    if column.counts is not None:
        for entry in pc.value_counts(as_text(cells)).to_pylist():
            if entry["values"] is not None:
                column.counts[entry["values"]] += entry["counts"]
        if len(column.counts) > CATEGORIES_MAX:
            column.counts = None
