"""Checks a member's rows against the recipe, and says what is a gap, what is refused, and in which words.

Reading files is left to `node.tables`, scaling to `features`. Errors name the column and the row (the first one under
the names is row 1) but no single person's value: errors travel to logs. Runs in the learner's child and in commands,
never in the daemon.
"""

import contextlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, assert_never

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.base.ports import LearnerError
from node.learning.spec.recipe import VALUE_MAX, Categorical, Numeric, Recipe
from node.learning.spec.statistics import BOOLEAN_CATEGORIES
from node.tables import TableError, cause_of, file_source, open_rows, parse_read_as, plain, typed, with_categories

_WHOLE_MAX: Final = float(1 << 53)
"""Above it floats are no longer every whole number."""
MISSING: Final = -1
UNKNOWN: Final = -2
SHOWN_ROWS_MIN: Final = 5
"""A text of fewer rows may tell of a single person: it is not shown where categories do not fit."""

Floats = np.ndarray[tuple[int], np.dtype[np.float64]]
Codes = np.ndarray[tuple[int], np.dtype[np.int32]]


@dataclass(frozen=True, slots=True)
class Rows:
    """A member's rows as the recipe understands them."""

    count: int
    numeric: Mapping[str, Floats]
    """Per numeric column, transformed but not scaled; NaN is a gap."""
    codes: Mapping[str, Codes]
    """Per categorical or boolean column the index of the category; `MISSING` or `UNKNOWN`."""
    labels: Floats | None
    """0.0 and 1.0, or the index of the class, or the number."""
    notes: tuple[str, ...]
    """What the owner of the rows should hear: unknown categories, empty columns."""
    reading: tuple[str, ...] = ()
    """How the file was read; for the owner, too."""
    weights: Floats | None = None
    """How much each row counts, where the recipe has a column for it."""
    examples: np.ndarray[Any, Any] | None = None
    """What a program read, an entry for each row, in place of columns."""

    def part(self, chosen: slice | Sequence[int]) -> "Rows":
        """Some of the rows, without the notes."""
        places = np.arange(self.count)[chosen]
        return Rows(
            len(places),
            {name: values[chosen] for name, values in self.numeric.items()},
            {name: codes[chosen] for name, codes in self.codes.items()},
            None if self.labels is None else self.labels[chosen],
            (),
            weights=None if self.weights is None else self.weights[chosen],
            examples=None if self.examples is None else self.examples[chosen],
        )


@dataclass(frozen=True, slots=True)
class _Column:
    """The cells of one column, and the number of each one's row in the file."""

    name: str
    cells: pa.Array
    rows: np.ndarray[tuple[int], np.dtype[np.int64]]

    def refuse_where(self, wrong: Any, reason: str) -> None:
        """Raise `LearnerError` for the first row that is wrong, if there is one."""
        found = np.asarray(wrong)
        if found.any():
            raise LearnerError(f"Column {self.name}, row {self.rows[np.argmax(found)]}: {reason}.")


def read_rows(recipe: Recipe, path: Path, *, labelled: bool, read_as: Sequence[str] = ()) -> Rows:
    """The rows of `path` in order, with the label if `labelled`. Raises `LearnerError`."""
    wanted = [column.name for column in recipe.columns]
    if labelled:
        wanted += [recipe.label_name, *filter(None, [recipe.weight])]
    categorical = {
        column.name: (*column.categories, *column.missing)
        for column in recipe.columns
        if isinstance(column, Categorical)
    }
    if recipe.classes:
        categorical[recipe.label_name] = tuple(recipe.classes)
    table, rows, reading = _read(path, read_as, columns=wanted, texts=categorical, only=True)
    absent = [name for name in wanted if name not in table.column_names]
    if absent:
        raise LearnerError(f"{path.name} lacks the column {_listed(absent)} that the recipe declares.")
    if not table.num_rows:
        raise LearnerError(f"{path.name} has no rows.")
    numeric: dict[str, Floats] = {}
    codes: dict[str, Codes] = {}
    notes: list[str] = []
    for declared in recipe.columns:
        column = _Column(declared.name, _gaps_as_null(table[declared.name]), rows)
        if isinstance(declared, Numeric):
            numeric[declared.name] = _numbers(declared, column)
            empty = bool(np.isnan(numeric[declared.name]).all())
        else:
            found = _categories(declared, column) if isinstance(declared, Categorical) else _truths(column)
            codes[declared.name] = found
            empty = bool((found == MISSING).all())
            unknown = int((found == UNKNOWN).sum())
            if unknown:
                notes.append(f"column {declared.name}: {unknown} rows of categories that the recipe does not name")
        if empty:
            notes.append(f"column {declared.name}: no values")
    labels = weights = None
    if labelled:
        labels = _labels(recipe, _Column(recipe.label_name, _gaps_as_null(table[recipe.label_name]), rows))
        if recipe.weight is not None:
            weights = _weights(_Column(recipe.weight, _gaps_as_null(table[recipe.weight]), rows))
    return Rows(table.num_rows, numeric, codes, labels, tuple(notes), tuple(reading), weights)


def read_table(path: Path) -> pa.Table:
    """All columns of a file, as text where the file has text. Raises `LearnerError`."""
    return _read(path)[0]


def _read(
    path: Path, read_as: Sequence[str] = (), **choice: Any
) -> tuple[pa.Table, np.ndarray[tuple[int], np.dtype[np.int64]], list[str]]:
    """The table, its rows' numbers, and what its owner should hear; `choice` as `open_rows` takes it."""
    try:
        rows = open_rows(file_source(path), read_as=parse_read_as(read_as), **choice)
        batches = list(rows.batches)
    except TableError as error:
        raise LearnerError(f"{error}.") from error
    if broken := [row for batch in batches for row in batch.broken]:
        raise LearnerError(f"{path.name}, row {broken[0].row}: {broken[0].words}.")
    table = pa.Table.from_batches([batch.cells for batch in batches])
    return table, np.concatenate([batch.rows for batch in batches]), list(rows.notes)


def _gaps_as_null(column: pa.ChunkedArray) -> pa.Array:
    """One array; a dictionary spelled out; an empty text and NaN a gap; 1.00 a number like 1.0."""
    cells = plain(column.combine_chunks())
    if pa.types.is_decimal(cells.type) and cells.type.scale:
        return cells.cast(pa.float64())
    return pc.if_else(pc.equal(cells, ""), pa.scalar(None, pa.string()), cells) if _is_text(cells) else cells


def _weights(column: _Column) -> Floats:
    values = _floats(column, (), "a row's weight must be one")
    column.refuse_where(~(values > 0), "a row's weight must be greater than 0; leave out rows that count nothing")
    return values


def _numbers(declared: Numeric, column: _Column) -> Floats:
    gaps = [text for text in declared.missing if isinstance(text, str)]
    values = _floats(column, gaps, "where it stands for a gap, the job's recipe must name it in `missing`")
    for gap in declared.missing:
        # Also of "999", which is the number 999 in a Parquet file, and 999.0 where pandas wrote it beside gaps.
        with contextlib.suppress(ValueError), np.errstate(over="ignore"):
            number = float(gap)
            # A Parquet file may hold it in single precision, where -99.9 is a bit less.
            values[(values == number) | (values == float(np.float32(number)))] = np.nan
    column.refuse_where(np.abs(values) > VALUE_MAX, f"a number beyond {VALUE_MAX:g} cannot be used")
    return transformed(declared, values)


def transformed(declared: Numeric, values: Floats) -> Floats:
    """Values of a column as they are scaled."""
    return np.sign(values) * np.log1p(np.abs(values)) if declared.transform == "signed_log" else values


def _floats(column: _Column, gaps: Sequence[str], advice: str) -> Floats:
    """Numbers with NaN for gaps; `advice` on what is none."""
    cells = column.cells
    if _is_text(cells) and gaps:
        cells = pc.if_else(pc.is_in(cells, pa.array(gaps)), pa.scalar(None, pa.string()), cells)
    elif pa.types.is_boolean(cells.type):
        cells = cells.cast(pa.uint8())
    values, wrong = typed("number", cells)
    first = pc.index(wrong, True).as_py()
    cause = cause_of(cells[first].as_py()) if first >= 0 and _is_text(cells) else None
    column.refuse_where(wrong, f"not a finite number, but numbers are declared; {cause or advice}")
    return _to_numpy(values, np.nan)


def as_written(declared: Numeric, values: Floats) -> Floats:
    """The inverse of `transformed`: values as the column has them."""
    return np.sign(values) * np.expm1(np.abs(values)) if declared.transform == "signed_log" else values


def _categories(declared: Categorical, column: _Column) -> Codes:
    cells = column.cells
    if pa.types.is_floating(cells.type):
        whole = pc.and_(pc.equal(cells, pc.floor(cells)), pc.less_equal(pc.abs(cells), _WHOLE_MAX))
        column.refuse_where(pc.invert(whole).fill_null(False), "a fraction, or too large a number, for a category")
        cells = cells.cast(pa.int64())
    if not _is_text(cells):
        if not (pa.types.is_integer(cells.type) or pa.types.is_decimal(cells.type) or pa.types.is_boolean(cells.type)):
            raise LearnerError(f"Column {column.name} is of the type {cells.type} where categories are declared.")
        cells = cells.cast(pa.string())
    # Beside gaps pandas writes the category 12 as 12.0, which may be a category's own name as well.
    known = [*declared.categories, *declared.missing]
    cells = with_categories(cells, known)
    whole = pc.replace_substring_regex(cells, r"^(-?[0-9]+)\.0+$", r"\1")
    cells = pc.if_else(pc.is_in(cells, pa.array(known)), cells, whole)
    if declared.missing:
        cells = pc.if_else(pc.is_in(cells, pa.array(declared.missing)), pa.scalar(None, pa.string()), cells)
    codes = _to_numpy(pc.index_in(cells, pa.array(declared.categories)).cast(pa.float64()), UNKNOWN)
    codes[cells.is_null().to_numpy(zero_copy_only=False)] = MISSING
    if declared.unknown == "refuse":
        column.refuse_where(codes == UNKNOWN, "a category that the recipe does not name")
    _require_known(declared, cells, codes)
    return codes.astype(np.int32)


def _require_known(declared: Categorical, cells: pa.Array, codes: Floats) -> None:
    """A column of which most is unknown is spelled in another way, and a model would learn nothing from it."""
    unknown = codes == UNKNOWN
    if unknown.sum() < SHOWN_ROWS_MIN or 2 * unknown.sum() <= (codes != MISSING).sum():
        return
    counts = Counter(cells.filter(pa.array(unknown)).to_pylist())
    common = [repr(text) for text, rows in counts.most_common(3) if rows >= SHOWN_ROWS_MIN]
    raise LearnerError(
        f"Column {declared.name}: most rows are of categories that the recipe does not name"
        + (f", as {', '.join(common)}" if common else "")
        + f". It names {', '.join(map(repr, declared.categories[:3]))}"
        + (f" and {len(declared.categories) - 3} more" if len(declared.categories) > 3 else "")
        + ": map them with lepton data convert."
    )


def _truths(column: _Column) -> Codes:
    values, wrong = typed("boolean", column.cells)
    column.refuse_where(wrong, "neither true nor false")
    true, false = (BOOLEAN_CATEGORIES.index(name) for name in ("true", "false"))
    return _to_numpy(pc.if_else(values, true, false).cast(pa.float64()), MISSING).astype(np.int32)


def _labels(recipe: Recipe, column: _Column) -> Floats:
    """Every row needs one: what is learnt from it is nothing else."""
    match recipe.label:
        case Numeric():
            values = _numbers(recipe.label, column)
            column.refuse_where(np.isnan(values), "the label is missing: leave such rows out")
        case Categorical():
            values = _categories(recipe.label, column).astype(np.float64)
            column.refuse_where(values == MISSING, "the label is missing: leave such rows out")
            column.refuse_where(values == UNKNOWN, f"the label is none of {_listed(recipe.classes)}")
        case str():
            values = _floats(column, [], "the label must be 0 or 1, or the recipe must name its classes")
            column.refuse_where((values != 0) & (values != 1), "the label must be 0 or 1")
        case other:
            assert_never(other)
    return values


def _to_numpy(cells: pa.Array, gap: float) -> Floats:
    return np.array(cells.fill_null(gap).to_numpy(zero_copy_only=False), np.float64)


def _is_text(cells: pa.Array) -> bool:
    return bool(pa.types.is_string(cells.type))


def _listed(names: Sequence[str]) -> str:
    return ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")
