"""Reads a table and validates it against the columns that the job's recipe (training config) declares.

Errors give the column and row number (the first row after the header is 1). They never include an individual's value,
because they end up in logs. This module runs in the worker and in commands, never in the daemon.
"""

import contextlib
import shlex
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, assert_never

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node import tables
from node.learning.data.advice import SHOWN_ROWS_MIN, advice_on_classes, advice_on_codes, codes_among, missing_options
from node.learning.data.survival import signed_times
from node.learning.data.undeclared import Undeclared, number_undeclared
from node.learning.spec.columns import Boolean, Categorical, Column, Date, Numeric, Survival
from node.learning.spec.fields import VALUE_MAX
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import BOOLEAN_CATEGORIES, categories_of
from node.learning.spec.trees import WEIGHT_MAX, WEIGHT_MIN
from node.ml.ports import LearnerError
from node.tables import (
    Batch,
    TableError,
    as_text,
    boolean_aliases,
    cause_of,
    file_source,
    open_rows,
    parse_read_as,
    plain,
    to_canonical_type,
    typed,
    with_categories,
)

if TYPE_CHECKING:
    # For annotations only: this module must not load torch.
    from node.learning.data.datasets import Examples

_EXACT_INTEGER_MAX: Final = float(1 << 53)
"""Above this, float64 cannot represent every integer."""
MISSING: Final = -1
UNKNOWN: Final = -2

Floats = np.ndarray[tuple[int], np.dtype[np.float64]]
Codes = np.ndarray[tuple[int], np.dtype[np.int32]]
Mask = np.ndarray[tuple[int], np.dtype[np.bool_]]
RowNumbers = np.ndarray[tuple[int], np.dtype[np.int64]]


@dataclass(frozen=True, slots=True)
class Rows:
    """A member's rows, parsed according to the recipe."""

    count: int
    numeric: Mapping[str, Floats]
    """Each numeric column, transformed but not standardized, and each date column in seconds. NaN means missing."""
    codes: Mapping[str, Codes]
    """Category indices of each categorical or boolean column, or `MISSING` or `UNKNOWN`."""
    labels: Floats | None
    """0 or 1, a class index, a regression target or a signed time. None without a label, or for tensor targets."""
    notes: tuple[str, ...]
    """Warnings for the data's owner, such as unknown categories and empty columns."""
    reading: tuple[str, ...] = ()
    """Notes for the data's owner on how the file was parsed."""
    weights: Floats | None = None
    """Sample weights, if the recipe has a weight column."""
    examples: "Examples | None" = None
    """The examples from a program's `load_data`, which replace the columns."""
    undeclared: Mapping[str, Undeclared] = field(default_factory=dict)
    """For each open column, the categories whose codes follow the declared ones."""
    read_as: tuple[str, ...] = ()
    """The hints that the file was read with. Any further pass over it needs the same."""
    kept: Mask | None = None
    """Which of the file's rows these are, if some were excluded because their label is missing."""
    value_labelled: frozenset[str] = frozenset()
    """The columns whose categories are the value labels of an SPSS or Stata file."""
    nonresponses: Mapping[str, Collection[float]] = field(default_factory=dict)
    """For each column, the codes whose value labels say that there is no value."""
    persons: pa.DictionaryArray | None = None
    """The id of each row's person, once `persons.with_persons` has read them for a job with a privacy unit.

    The dictionary has all of the file's persons, including those without a labelled row.
    """

    @property
    def unlabelled(self) -> int:
        """The number of the file's rows that were excluded because their label is missing."""
        return 0 if self.kept is None else len(self.kept) - self.count

    def select_kept(self, values: np.ndarray[Any, Any]) -> np.ndarray[Any, Any]:
        """Align an array that has a value for each of the file's rows with these rows."""
        return values if self.kept is None else values[self.kept]

    def code_of(self, column: Categorical | Boolean, category: str) -> int:
        """Return the code of a declared category, or of one that was added to an open column."""
        declared = categories_of(column)
        return declared.index(category) if category in declared else self.undeclared[column.name].code_of(category)

    def part(self, selection: Sequence[int] | np.ndarray[Any, Any]) -> "Rows":
        """Return the rows at these indices, without the notes."""
        selection = np.asarray(selection, np.int64)
        return Rows(
            len(selection),
            {name: values[selection] for name, values in self.numeric.items()},
            {name: codes[selection] for name, codes in self.codes.items()},
            None if self.labels is None else self.labels[selection],
            (),
            weights=None if self.weights is None else self.weights[selection],
            examples=None if self.examples is None else self.examples[selection],
            undeclared=self.undeclared,
            read_as=self.read_as,
            persons=None if self.persons is None else self.persons.take(selection),
        )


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


def read_rows(recipe: Recipe, path: Path, *, labelled: bool, read_as: Sequence[str] = ()) -> Rows:
    """Read the rows in file order, with labels if `labelled`, which excludes rows that have none.

    Raises `LearnerError`.
    """
    opened = open_columns(recipe, path, labelled=labelled, read_as=read_as)
    return collect_rows(recipe, path, opened, labelled=labelled, read_as=read_as)


def read_cells(path: Path, column: str, rows: Rows) -> tuple[pa.Array, RowNumbers]:
    """Read a column of ids without converting it, with the row numbers. It covers unlabelled rows, unlike `rows`.

    Value labels don't replace the ids, and one such as "Unknown" makes its id missing. Raises `LearnerError`.
    """
    opened = _open(path, (*rows.read_as, "codes"), columns=[column], texts={column: ()}, only=True)
    if column not in opened.names:
        raise LearnerError(f"{path.name} is missing the column {column}, which the recipe requires.")
    table, numbers = joined(checked_batches(path, opened.batches))
    if len(numbers) != rows.count + rows.unlabelled:
        raise LearnerError(f"{path.name} changed while it was read. Use a copy that nothing writes to.")
    cells = to_canonical_type(table[column].combine_chunks())
    if placeholders := list(opened.nonresponses.get(column, ())):
        cells = pc.if_else(
            pc.is_in(typed("number", plain(cells))[0], pa.array(placeholders, pa.float64())), None, cells
        )
    return cells.cast(pa.float32(), safe=False) if column in opened.rounded else cells, numbers


def open_columns(recipe: Recipe, path: Path, *, labelled: bool, read_as: Sequence[str] = ()) -> tables.Rows:
    """Infer the format of the recipe's columns. Raises `LearnerError` if one is missing or a row is unreadable."""
    required = [column.name for column in recipe.columns] + (label_columns(recipe) if labelled else [])
    opened = _open(
        path, read_as, columns=required, texts=_listed_values(recipe), missing=_missing_values(recipe), only=True
    )
    missing_columns = [name for name in required if name not in opened.names]
    if missing_columns:
        noun = "column" if len(missing_columns) == 1 else "columns"
        raise LearnerError(
            f"{path.name} is missing the {noun} {_format_names(missing_columns)}, which the recipe requires."
        )
    return opened


def _listed_values(recipe: Recipe) -> dict[str, tuple[str, ...]]:
    """The values that the recipe lists for each categorical column."""
    return {column.name: (*column.categories, *column.missing) for column in _categorical_columns(recipe)}


def _missing_values(recipe: Recipe) -> dict[str, tuple[str, ...]]:
    """Those of the `_listed_values` that mean missing."""
    return {column.name: column.missing for column in _categorical_columns(recipe)}


def _categorical_columns(recipe: Recipe) -> list[Categorical]:
    return [column for column in (*recipe.columns, recipe.label) if isinstance(column, Categorical)]


def label_columns(recipe: Recipe) -> list[str]:
    """Return the names of the columns that hold the label and the sample weight."""
    event = recipe.label.event if isinstance(recipe.label, Survival) else None
    return [recipe.label_name, *filter(None, [event, recipe.weight])]


def collect_rows(
    recipe: Recipe, path: Path, opened: tables.Rows, *, labelled: bool, read_as: Sequence[str] = ()
) -> Rows:
    """Load and validate all rows from `open_columns`. Raises `LearnerError`."""
    table, rows = joined(checked_batches(path, opened.batches))
    if not table.num_rows:
        raise LearnerError(f"{path.name} has no rows.")
    kept = has_label(recipe, table) if labelled else np.ones(len(rows), np.bool_)
    require_labels(recipe, path, kept)
    parsed = parse_rows(recipe, recipe.columns, *select_rows(table, rows, kept), labelled=labelled)
    parsed = replace(
        parsed,
        reading=opened.notes,
        read_as=tuple(read_as),
        value_labelled=frozenset(opened.value_labels),
        nonresponses=opened.nonresponses,
    )
    return with_exclusions(recipe, parsed, kept)


def has_label(recipe: Recipe, table: pa.Table) -> Mask:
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


def require_labels(recipe: Recipe, path: Path, kept: Mask) -> None:
    """Raise `LearnerError` if `has_label` kept no row."""
    if not kept.any():
        raise LearnerError(
            f"{path.name} has no labelled rows: {_label_source(recipe)} is empty or a missing code in every row."
        )


def with_exclusions(recipe: Recipe, rows: Rows, kept: Mask) -> Rows:
    """Record which of the file's rows `rows` are, and tell the owner how many were excluded."""
    if kept.all():
        return rows
    note = f"excluded {len(kept) - rows.count:,} of {len(kept):,} rows, in which {_label_source(recipe)} is missing"
    return replace(rows, notes=(note, *rows.notes), kept=kept)


def _label_source(recipe: Recipe) -> str:
    if isinstance(recipe.label, Survival):
        return f"the time {recipe.label.name} or the event {recipe.label.event}"
    return f"the label {recipe.label_name}"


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


def read_table(path: Path, read_as: Sequence[str] = (), recipe: Recipe | None = None) -> pa.Table:
    """Read all columns of a file without converting text cells. Raises `LearnerError`.

    Columns with value labels have the labels or the codes, whichever `recipe` expects.
    """
    texts, missing, names = {}, {}, []
    if recipe is not None and not recipe.uses_load_data:
        texts, missing = _listed_values(recipe), _missing_values(recipe)
        names = [*(column.name for column in recipe.columns), *label_columns(recipe)]
    opened = _open(path, read_as, texts=texts, missing=missing, numbers=[name for name in names if name not in texts])
    return joined(checked_batches(path, opened.batches))[0]


def checked_batches(path: Path, batches: Iterator[Batch]) -> Iterator[Batch]:
    """Yield `batches`. Raises `LearnerError` if a row is unreadable."""
    try:
        for batch in batches:
            _reject_broken(path, batch.broken[0] if batch.broken else None)
            yield batch
    except TableError as error:
        raise LearnerError(f"{error}.") from error


def joined(batches: Iterable[Batch]) -> tuple[pa.Table, RowNumbers]:
    """Return the cells and the row numbers of at least one batch."""
    cells, rows = zip(*((batch.cells, batch.rows) for batch in batches), strict=True)
    return pa.Table.from_batches(cells), np.concatenate(rows)


def _open(path: Path, read_as: Sequence[str] = (), **options: Any) -> tables.Rows:
    """Scan a file. `options` are passed to `open_rows`."""
    try:
        opened = open_rows(file_source(path), read_as=parse_read_as(read_as), **options)
    except TableError as error:
        raise LearnerError(f"{error}.") from error
    _reject_broken(path, opened.broken)
    return opened


def _reject_broken(path: Path, broken: tables.BrokenRow | None) -> None:
    if broken is not None:
        raise LearnerError(f"{path.name}, row {broken.row}: {broken.reason}.")


def _normalize_cells(column: pa.ChunkedArray) -> pa.Array:
    """Combine chunks, decode dictionaries, and convert NaN and empty strings to null and decimals to floats."""
    cells = plain(column.combine_chunks())
    if pa.types.is_decimal(cells.type) and cells.type.scale:
        return typed("number", cells)[0]
    return pc.if_else(pc.equal(cells, ""), pa.scalar(None, pa.string()), cells) if _is_text(cells) else cells


def _weights(recipe: Recipe, column: _Column) -> Floats:
    values = _floats(column, (), "sample weights must be numeric")
    column.reject_where(np.isnan(values), "the sample weight is missing; fill it in, or remove the row")
    column.reject_where(values <= 0, "the sample weight must be greater than 0; remove rows that should not count")
    if recipe.is_trees:
        limits = f"trees need sample weights from {WEIGHT_MIN:g} to {WEIGHT_MAX:g}; rescale them, or remove the row"
        column.reject_where((values < WEIGHT_MIN) | (values > WEIGHT_MAX), limits)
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


def transformed(declared: Numeric, values: Floats) -> Floats:
    """Apply the column's transform."""
    return np.sign(values) * np.log1p(np.abs(values)) if declared.transform == "signed_log" else values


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


def untransformed(declared: Numeric, values: Floats) -> Floats:
    """Undo the column's transform."""
    return np.sign(values) * np.expm1(np.abs(values)) if declared.transform == "signed_log" else values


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
    """Parse the label of rows that `has_label` kept."""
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
                column.reject_where(is_unknown, f"the label must be one of {_format_names(recipe.classes)}{advice}")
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


def _format_names(names: Sequence[str]) -> str:
    return ", ".join(names[:5]) + (f" and {len(names) - 5} more" if len(names) > 5 else "")
