"""Validates a table against a schema, counting violations by column and rule and keeping a few examples of each.

Memory use is independent of the row count. Examples contain cell values, so only the data owner may see them.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from node.base.messages import Message
from node.ledger.contracts.schemas import SchemaColumn
from node.tables.diagnostics import are_bands, cause_of
from node.tables.matching import with_categories
from node.tables.raw import Batch, BrokenRow
from node.tables.typed import as_python, as_text, plain, typed

RULES = ("column", "row", "missing", "type", "range", "category")
"""Kinds of violation: an absent or unexpected column; an unreadable row; a value that is missing, of the wrong type,
out of range, or not one of the categories.
"""
EXAMPLES = 3
"""Default number of examples kept per column and rule."""
EXAMPLES_MAX = 1_000
VALUE_CHARACTERS_MAX = 60


@dataclass(frozen=True, slots=True)
class Misfit:
    """One schema violation."""

    row: int | None
    """Counted from 1, the first row below the header; None if the whole column is wrong."""
    column: str
    """Empty if the whole row is wrong."""
    rule: str
    """One of `RULES`."""
    value: str | None
    """The cell as `shown_value` returns it."""
    words: str
    """The error message."""


@dataclass(slots=True)
class ColumnFit:
    """Running validation counts for one column."""

    name: str
    values: int = 0
    missing: int = 0
    """Counted even if the schema allows missing values."""
    misfits: dict[str, int] = field(default_factory=dict)
    """Violation count per rule."""


@dataclass(frozen=True, slots=True)
class Fit:
    """The validation result for a whole table."""

    rows: int
    columns: tuple[ColumnFit, ...]
    """The schema's columns in its order, then the table's other columns."""
    broken_rows: int
    examples: tuple[Misfit, ...]
    """Sorted by column in that order, then by rule and row."""

    @property
    def misfits(self) -> int:
        """The number of violations over all columns and rules."""
        return self.broken_rows + sum(sum(column.misfits.values()) for column in self.columns)


class Fitting:
    """Validates a table against a schema, batch by batch."""

    def __init__(self, columns: Sequence[SchemaColumn], names: Sequence[str], *, examples: int = EXAMPLES) -> None:
        """`columns` are the schema's, `names` the table's."""
        self._schema = {column.name: column for column in columns}
        self._examples_max = min(examples, EXAMPLES_MAX)
        self._rows = 0
        self._broken_rows = 0
        self._columns = {name: ColumnFit(name) for name in (*self._schema, *names)}
        self._examples: dict[tuple[str, str], list[Misfit]] = {}
        for name, column in self._schema.items():
            if column.required and name not in names:
                self._add(Misfit(None, name, "column", None, Message.of("the schema requires this column")))
        for name in names:
            if name not in self._schema:
                self._add(
                    Misfit(None, name, "column", None, Message.of("the schema has no such column: drop or rename it"))
                )

    def take(self, batch: Batch) -> None:
        """Check the next rows."""
        for broken in batch.broken:
            self._check_broken_row(broken)
        self._rows += batch.cells.num_rows + len(batch.broken)
        for name, cells in zip(batch.cells.schema.names, batch.cells.columns, strict=True):
            self._check_column(batch, name, plain(cells))

    def result(self) -> Fit:
        """The result for all rows so far."""
        order = {name: at for at, name in enumerate(("", *self._columns))}
        keys = sorted(self._examples, key=lambda key: (order[key[0]], RULES.index(key[1])))
        examples = tuple(misfit for key in keys for misfit in self._examples[key])
        return Fit(self._rows, tuple(self._columns.values()), self._broken_rows, examples)

    def _check_broken_row(self, broken: BrokenRow) -> None:
        self._broken_rows += 1
        self._add_example(Misfit(broken.row, "", "row", None, broken.reason))

    def _check_column(self, batch: Batch, name: str, cells: Any) -> None:
        counts = self._columns[name]
        counts.missing += cells.null_count
        counts.values += len(cells) - cells.null_count
        column = self._schema.get(name)
        if column is None:
            return
        for rule, reason, invalid in _violations(column, cells):
            count = pc.sum(invalid).as_py() or 0
            if not count:
                continue
            counts.misfits[rule] = counts.misfits.get(rule, 0) + count
            free_slots = self._examples_max - len(self._examples.get((name, rule), ()))
            shown = pc.indices_nonzero(invalid)[: max(0, free_slots)]
            for at, value in zip(shown.to_pylist(), as_python(cells.take(shown)), strict=True):
                cause = cause_of(value) if rule == "type" and isinstance(value, str) else None
                if cause and are_bands(cells.drop_null().unique().to_pylist()):
                    cause = Message.of("the column has bands, so the schema must declare it as text")
                more = ": " + cause if cause else ""
                self._add_example(Misfit(int(batch.rows[at]), name, rule, shown_value(value), reason + more))

    def _add(self, misfit: Misfit) -> None:
        counts = self._columns[misfit.column].misfits
        counts[misfit.rule] = counts.get(misfit.rule, 0) + 1
        self._add_example(misfit)

    def _add_example(self, misfit: Misfit) -> None:
        examples = self._examples.setdefault((misfit.column, misfit.rule), [])
        if len(examples) < self._examples_max:
            examples.append(misfit)


def _violations(column: SchemaColumn, cells: Any) -> Iterator[tuple[str, str, Any]]:
    """Yield (rule, explanation, mask of the cells that break it). A cell breaks one rule at most."""
    if not column.nullable:
        yield "missing", Message.of("the schema does not allow missing values"), pc.is_null(cells)
    values, invalid = typed(column.type, cells)
    yield "type", Message.of("not of type {type}", type=column.type), invalid
    outside = _outside(column, values)
    if outside is not None:
        yield "range", Message.of("not {range}", range=describe_ranges(column)), outside
    if column.categories:
        texts = with_categories(as_text(values), column.categories)
        is_declared = pc.is_in(texts, value_set=pa.array(column.categories, pa.string()))
        if outside is not None:
            is_declared = pc.or_(is_declared, outside)
        yield (
            "category",
            Message.of("not one of the schema's categories"),
            pc.and_(pc.is_valid(values), pc.invert(is_declared)),
        )


def describe_ranges(column: SchemaColumn) -> str:
    """Describe a column's range; empty if it has none."""
    match column.least, column.most:
        case None, None:
            return ""
        case least, None:
            return Message.of("at least {least}", least=least)
        case None, most:
            return Message.of("at most {most}", most=most)
        case least, most:
            return Message.of("from {least} to {most}", least=least, most=most)


def _outside(column: SchemaColumn, values: Any) -> Any | None:
    outside = None
    exact = int if column.type == "integer" else float
    for bound, compare in ((column.least, pc.less), (column.most, pc.greater)):
        if bound is None:
            continue
        exceeds = compare(values, pa.scalar(exact(bound), values.type))
        outside = exceeds if outside is None else pc.or_(outside, exceeds)
    return None if outside is None else pc.fill_null(outside, False)


def shown_value(value: Any) -> str | None:
    """Format a cell for display: escaped against terminal injection and truncated to `VALUE_CHARACTERS_MAX`."""
    if value is None:
        return None
    text = repr(value) if isinstance(value, str) else str(value)
    return text if len(text) <= VALUE_CHARACTERS_MAX else text[: VALUE_CHARACTERS_MAX - 1] + "…"
