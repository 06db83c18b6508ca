"""Parses a table's cells as the recipe's columns, label and sample weights.

Errors give the column and row number (the first row after the header is 1). They never include an individual's value,
because they end up in logs.
"""

import contextlib
import shlex
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final, assert_never

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node import tables
from node.learning.data.advice import SHOWN_ROWS_MIN, advice_on_classes, advice_on_codes, codes_among, missing_options
from node.learning.data.rows import MISSING, UNKNOWN, Codes, Floats, Mask, RowNumbers, Rows, transformed
from node.learning.data.survival import signed_times
from node.learning.data.undeclared import Undeclared, number_undeclared
from node.learning.spec.columns import Categorical, Column, Date, Numeric, Survival
from node.learning.spec.fields import VALUE_MAX
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import BOOLEAN_CATEGORIES
from node.ml.ports import LearnerError
from node.tables import (
    as_text,
    boolean_aliases,
    cause_of,
    plain,
    typed,
    with_categories,
)

_EXACT_INTEGER_MAX: Final = float(1 << 53)
"""Above this, float64 cannot represent every integer."""


@dataclass(frozen=True, slots=True)
class _Column:
    """A column's cells, with their row numbers in the file."""

    name: str
    cells: pa.Array
    rows: RowNumbers

    def reject_where(self, invalid: Any, reason: str) -> None:
        """Raise `LearnerError` for the first row in which `invalid` is true, if any."""
        mask = np.asarray(invalid)
        if mask.any():
            raise LearnerError(f"Column {self.name}, row {self.rows[np.argmax(mask)]}: {reason}.")


def parse_rows(
    recipe: Recipe, columns: Sequence[Column], table: pa.Table, rows: RowNumbers, *, labelled: bool = False
) -> Rows:
    """Validate some of the recipe's columns in order, and then the label. Raises `LearnerError`."""
    numeric: dict[str, Floats] = {}
    codes: dict[str, Codes] = {}
    undeclared: dict[str, Undeclared] = {}
    notes: list[str] = []
    for declared in columns:
        column = _Column(declared.name, _normalize_cells(table[declared.name]), rows)
        if isinstance(declared, Numeric | Date):
            numeric[declared.name] = _numbers(declared, column) if isinstance(declared, Numeric) else _seconds(column)
            empty = bool(np.isnan(numeric[declared.name]).all())
        else:
            if isinstance(declared, Categorical) and declared.open:
                undeclared[declared.name], column_codes = _open_categories(declared, column)
            elif isinstance(declared, Categorical):
                column_codes = _categories(declared, column, recipe.privacy is not None)
            else:
                column_codes = _booleans(column)
            codes[declared.name] = column_codes
            empty = bool((column_codes == MISSING).all())
            unknown = int((column_codes == UNKNOWN).sum())
            if unknown:
                affected = "1 row has" if unknown == 1 else f"{unknown} rows have"
                notes.append(f"column {declared.name}: {affected} a category that is not in the recipe")
        if empty:
            notes.append(f"column {declared.name}: no values")
    labels = weights = None
    if labelled:
        labels = _labels(recipe, table, rows)
        if recipe.weight is not None:
            weights = _weights(recipe, _Column(recipe.weight, _normalize_cells(table[recipe.weight]), rows))
    return Rows(len(rows), numeric, codes, labels, tuple(notes), weights=weights, undeclared=undeclared)


def is_example(recipe: Recipe, table: pa.Table) -> Mask:
    """Return a mask of the rows that have a label, and whose sample weight is not 0.

    The others are excluded before anything is counted, so that they cannot make a small group look large enough.
    """
    if recipe.weight is None:
        return _has_label(recipe, table)
    is_weighted: Mask = parse_floats(_normalize_cells(table[recipe.weight]), ())[0] != 0
    return _has_label(recipe, table) & is_weighted


def _has_label(recipe: Recipe, table: pa.Table) -> Mask:
    """Return a mask of the rows whose label is neither empty nor a missing code. An invalid label counts as one."""
    if isinstance(label := recipe.label, Survival):
        return _has_time_and_event(label, table)
    cells = _normalize_cells(table[recipe.label_name])
    is_missing = np.asarray(cells.is_null())
    if isinstance(label, Numeric) and label.missing:
        values, invalid = parse_floats(cells, label.missing)
        is_missing = np.isnan(values) & ~np.asarray(invalid)
    elif isinstance(label, Categorical):
        encoded = as_text(cells).dictionary_encode(null_encoding="encode")
        is_code = (_match_texts(label, encoded.dictionary)[1] == MISSING) & np.asarray(encoded.dictionary.is_valid())
        is_missing = is_missing | is_code[encoded.indices.to_numpy()]
    return ~is_missing


def select_rows(table: pa.Table, rows: RowNumbers, kept: Mask) -> tuple[pa.Table, RowNumbers]:
    """Return the cells and the row numbers of the `kept` rows."""
    return (table, rows) if kept.all() else (table.filter(pa.array(kept)), rows[kept])


def _normalize_cells(column: pa.ChunkedArray) -> pa.Array:
    """Combine chunks, decode dictionaries, and convert NaN and empty strings to null and decimals to floats."""
    cells = plain(column.combine_chunks())
    if pa.types.is_decimal(cells.type) and cells.type.scale:
        return typed("number", cells)[0]
    return pc.if_else(pc.equal(cells, ""), pa.scalar(None, pa.string()), cells) if _is_text(cells) else cells


def _weights(recipe: Recipe, column: _Column) -> Floats:
    values = _floats(column, (), "sample weights must be numeric")
    column.reject_where(np.isnan(values), "the sample weight is missing; fill it in, or remove the row")
    column.reject_where(values < 0, "the sample weight is negative; use 0 for rows that should not count")
    if recipe.family.weight_range is not None:
        low, high = recipe.family.weight_range
        limits = f"{recipe.family.name} need sample weights of 0, or from {low:g} to {high:g}; rescale them"
        column.reject_where((values < low) | (values > high), limits)
    return values


def _numbers(declared: Numeric, column: _Column) -> Floats:
    values = _floats(column, declared.missing, "if it marks a missing value, add it to the column's `missing` list")
    column.reject_where(np.abs(values) > VALUE_MAX, f"the magnitude exceeds {VALUE_MAX:g}")
    return transformed(declared, values)


def _seconds(column: _Column) -> Floats:
    """Parse dates and times as whole seconds since 1970-01-01 in UTC."""
    times, invalid = typed("time", column.cells)
    column.reject_where(
        invalid,
        "not a date; write it as 2024-01-31 or 2024-01-31 14:30, or leave the cell empty. For Excel serial numbers, "
        f"pass --read-as {shlex.quote(f'excel-date={column.name}')}",
    )
    seconds = pc.floor_temporal(times, unit="second").cast(pa.timestamp("s", "UTC")).cast(pa.int64())
    return _to_numpy(seconds.cast(pa.float64()), np.nan)


def _floats(column: _Column, markers: Sequence[float | str], hint: str) -> Floats:
    """Parse cells as floats, with NaN for missing values. `hint` is added to the error for a non-numeric cell."""
    values, invalid = parse_floats(column.cells, markers)
    first = pc.index(invalid, True).as_py()
    cause = cause_of(column.cells[first].as_py()) if first >= 0 and _is_text(column.cells) else None
    if first >= 0 and not cause and typed("time", column.cells[first : first + 1])[0][0].is_valid:
        cause = "it is a date, so the job must declare the column as one. If it was drafted from Excel serial numbers, "
        cause += f"draft it again with --read-as {shlex.quote(f'excel-date={column.name}')}"
    column.reject_where(invalid, f"not a finite number; {cause or hint}")
    return values


def parse_floats(cells: pa.Array, markers: Sequence[float | str]) -> tuple[Floats, pa.Array]:
    """Return the values, with NaN for missing and invalid cells, and a mask of the invalid ones."""
    if _is_text(cells) and (texts := [marker for marker in markers if isinstance(marker, str)]):
        cells = pc.if_else(pc.is_in(cells, pa.array(texts)), pa.scalar(None, pa.string()), cells)
    elif pa.types.is_boolean(cells.type):
        cells = cells.cast(pa.uint8())
    numbers, invalid = typed("number", cells)
    if _is_text(cells) and pc.any(invalid).as_py():
        numbers, invalid = typed("number", tables.booleans_as_digits(cells))
    values = _to_numpy(numbers, np.nan)
    for marker in markers:
        # The marker "999" must also match 999 in Parquet, and the 999.0 that pandas writes in columns with NaN.
        with contextlib.suppress(ValueError), np.errstate(over="ignore"):
            number = float(marker)
            # Parquet may store the marker as float32, which rounds values such as -99.9.
            values[(values == number) | (values == float(np.float32(number)))] = np.nan
    return values, invalid


def _categories(declared: Categorical, column: _Column, is_private: bool) -> Codes:
    cells, codes = _match_categories(declared, column)
    if declared.unknown == "refuse":
        column.reject_where(codes == UNKNOWN, "the category is not in the recipe")
    _require_known(declared, cells, codes, is_private)
    return codes


def _open_categories(declared: Categorical, column: _Column) -> tuple[Undeclared, Codes]:
    cells, codes = _match_categories(declared, column)
    is_unknown = codes == UNKNOWN
    undeclared, codes[is_unknown] = number_undeclared(declared, cells.filter(pa.array(is_unknown)), UNKNOWN)
    return undeclared, codes


def _match_categories(declared: Categorical, column: _Column) -> tuple[pa.Array, Codes]:
    """Return the cells as text, and their codes among the declared categories."""
    cells = column.cells
    if pa.types.is_floating(cells.type):
        whole = pc.and_(pc.equal(cells, pc.floor(cells)), pc.less_equal(pc.abs(cells), _EXACT_INTEGER_MAX))
        column.reject_where(pc.invert(whole).fill_null(False), "a numeric category must be an integer of at most 2^53")
        cells = cells.cast(pa.int64())
    if not _is_text(cells):
        if not (pa.types.is_integer(cells.type) or pa.types.is_decimal(cells.type) or pa.types.is_boolean(cells.type)):
            raise LearnerError(
                f"Column {column.name} has type {cells.type}, but the recipe declares it as categorical."
            )
        cells = cells.cast(pa.string())
    encoded = cells.dictionary_encode(null_encoding="encode")
    texts, codes = _match_texts(declared, encoded.dictionary)
    return texts.take(encoded.indices), codes[encoded.indices.to_numpy()]


def _match_texts(declared: Categorical, cells: pa.Array) -> tuple[pa.Array, Codes]:
    """Like `_match_categories`, for a column's distinct texts."""
    # pandas writes 12 as 12.0 in columns with NaN. Strip the ".0" unless "12.0" is itself declared.
    declared_values = [*declared.categories, *declared.missing]
    cells = with_categories(cells, declared_values)
    whole = pc.replace_substring_regex(cells, r"^(-?[0-9]+)\.0+$", r"\1")
    cells = pc.if_else(pc.is_in(cells, pa.array(declared_values, pa.string())), cells, whole)
    if declared.missing:
        cells = pc.if_else(pc.is_in(cells, pa.array(declared.missing)), pa.scalar(None, pa.string()), cells)
    cells = _with_declared_booleans(declared, cells)
    codes = _to_numpy(pc.index_in(cells, pa.array(declared.categories, pa.string())).cast(pa.float64()), UNKNOWN)
    codes[cells.is_null().to_numpy(zero_copy_only=False)] = MISSING
    return cells, codes.astype(np.int32)


def _with_declared_booleans(declared: Categorical, cells: pa.Array) -> pa.Array:
    """Read 1 and 0 as true and false, or the reverse, whichever the recipe has."""
    if not (aliases := boolean_aliases(declared.categories)):
        return cells
    texts = cells.to_pylist()
    # In a column of 1 and 2, the 1 may mean either.
    if "1" in aliases and "2" in texts:
        return cells
    return pa.array([text and aliases.get(tables.fold(text), text) for text in texts], pa.string())


def _require_known(declared: Categorical, cells: pa.Array, codes: Codes, is_private: bool) -> None:
    """Reject a column of mostly unknown categories, which usually means that they are spelled differently."""
    unknown = codes == UNKNOWN
    if unknown.sum() < SHOWN_ROWS_MIN or 2 * unknown.sum() <= (codes != MISSING).sum():
        return
    counts = Counter(cells.filter(pa.array(unknown)).to_pylist())
    common = [repr(text) for text, rows in counts.most_common(3) if rows >= SHOWN_ROWS_MIN]
    raise LearnerError(
        f"Column {declared.name}: most rows have categories that are not in the recipe"
        + (f", such as {', '.join(common)}" if common else "")
        + f". Expected {', '.join(map(repr, declared.categories[:3]))}"
        + (f" and {len(declared.categories) - 3} more" if len(declared.categories) > 3 else "")
        + ". Map them with lepton data convert. If they are new categories, a job must list them"
        + ("." if is_private else " or set open = true.")
    )


def _booleans(column: _Column) -> Codes:
    values, invalid = typed("boolean", column.cells)
    counts = _count_texts(column.cells.filter(invalid))
    column.reject_where(
        invalid,
        'expected true or false; if it is a count, the job must declare it as kind = "numeric". '
        f"If the value is a missing code, pass {missing_options(column.name, codes_among(counts, ('0', '1')), counts)}",
    )
    true, false = (BOOLEAN_CATEGORIES.index(name) for name in ("true", "false"))
    return _to_numpy(pc.if_else(values, true, false).cast(pa.float64()), MISSING).astype(np.int32)


def survival_labels(label: Survival, table: pa.Table, rows: np.ndarray[Any, Any]) -> Floats:
    """Parse the time and event columns as signed times, for the rows that have both.

    `rows` are the row numbers. Raises `LearnerError`.
    """
    table, rows = select_rows(table, rows, _has_time_and_event(label, table))
    time, event = (_Column(name, _normalize_cells(table[name]), rows) for name in (label.name, label.event))
    advice = "the time must be a duration, such as the days from diagnosis to the event or the last follow-up"
    times = _floats(time, (), advice)
    time.reject_where(
        ~((times >= 0) & (times <= VALUE_MAX)),
        f"the time must be between 0 and {VALUE_MAX:g}{advice_on_codes(label.name)}",
    )
    flags, not_boolean = typed("boolean", event.cells)
    numbers = _to_numpy(pc.if_else(not_boolean, typed("number", event.cells)[0], flags.cast(pa.float64())), np.nan)
    is_other = (numbers != 0) & (numbers != 1)
    counts = _count_texts(event.cells.filter(pa.array(is_other)))
    advice = advice_on_codes(label.event, codes_among(counts, ("0", "1")), counts)
    event.reject_where(is_other, f"the event must be 1 (observed) or 0 (censored){advice}")
    return signed_times(times, numbers == 1)


def _has_time_and_event(label: Survival, table: pa.Table) -> Mask:
    time, event = (_normalize_cells(table[name]).is_valid() for name in (label.name, label.event))
    return np.asarray(pc.and_(time, event))


def _labels(recipe: Recipe, table: pa.Table, rows: np.ndarray[Any, Any]) -> Floats:
    """Parse the label of rows that `is_example` kept."""
    column = _Column(recipe.label_name, _normalize_cells(table[recipe.label_name]), rows)
    match recipe.label:
        case Survival():
            values = survival_labels(recipe.label, table, rows)
        case Numeric():
            values = _numbers(recipe.label, column)
        case Categorical():
            undeclared, codes = _open_categories(recipe.label, column)
            if (is_unknown := (codes < 0) | (codes >= len(recipe.classes))).any():
                used = [recipe.classes[code] for code in np.unique(codes[~is_unknown])]
                advice = advice_on_classes(column.name, recipe.classes, undeclared.counts(codes), used)
                column.reject_where(is_unknown, f"the label must be one of {format_names(recipe.classes)}{advice}")
            values = codes.astype(np.float64)
        case str():
            values = _floats(column, [], "the label must be 0 or 1, or the recipe must list its classes")
            is_other = (values != 0) & (values != 1)
            counts = Counter(f"{value:.0f}" for value in values[is_other & (values == np.floor(values))])
            used = [name for name in ("0", "1") if int(name) in values]
            advice = advice_on_classes(column.name, ("0", "1"), counts, used)
            column.reject_where(is_other, f"the label must be 0 or 1{advice}")
        case None:
            raise AssertionError("a recipe with columns has a label")
        case other:
            assert_never(other)
    return values


def _count_texts(cells: pa.Array) -> Counter[str]:
    """The number of rows with each value. 7.0 counts as 7."""
    return Counter(pc.replace_substring_regex(as_text(cells).drop_null(), r"\.0+$", "").to_pylist())


def _to_numpy(cells: pa.Array, fill: float) -> Floats:
    return np.array(cells.fill_null(fill).to_numpy(zero_copy_only=False), np.float64)


def _is_text(cells: pa.Array) -> bool:
    return bool(pa.types.is_string(cells.type))


def format_names(names: Sequence[str]) -> str:
    """List the first five names, and count the rest."""
    return ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")
