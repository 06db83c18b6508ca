"""Parses a table's cells as the recipe's columns, label and sample weights.

Errors give the column and row number (the first row after the header is 1). They never include an individual's value,
because they end up in logs.
"""

import shlex
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, assert_never

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node import tables
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.read_hints import CELLWISE, LEGACY_MATCHING, zone_choice
from node.learning.data.advice import (
    SHOWN_ROWS_MIN,
    advice_on_classes,
    advice_on_codes,
    codes_among,
    examples_of,
    missing_options,
    rows_have,
    unknown_categories,
)
from node.learning.data.arrays import Codes, Floats, Mask, RowNumbers
from node.learning.data.cell_notes import checkbox_notes, date_notes, respelled_categories
from node.learning.data.rows import MISSING, UNKNOWN, Rows, transformed
from node.learning.data.survival import signed_times
from node.learning.data.undeclared import Undeclared, number_undeclared
from node.learning.spec.columns import Categorical, Column, Date, Numeric, Survival
from node.learning.spec.fields import VALUE_MAX
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import BOOLEAN_CATEGORIES
from node.tables import as_text, cause_of, plain, typed
from node.tables.checkboxes import ticks
from node.tables.diagnostics import are_bands
from node.tables.iso_dates import DAY_OR_MONTH_FIRST
from node.tables.matcher import EXACT_INTEGER_MAX, Legacy, Matcher, cell_texts
from node.tables.numbers import parse_coded_numbers
from node.tables.zones import read_times, why_refused

_EMPTY_TEXT: Final = pa.scalar("")
_WITH_SEPARATORS: Final = "^[+-]?[0-9.,' \u2019]*[.,' \u2019][0-9]+$"


@dataclass(frozen=True, slots=True)
class Matching:
    """What matching needs to know beyond the recipe and the cells."""

    legacy: Legacy = None
    rounded: Collection[str] = ()
    """See `tables.Rows.rounded`."""
    categories: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """A trained model's categories, which include those that members added."""
    is_private: bool = False
    """Whether the rows train a private job, in which no row may change how another is read."""
    file_zone: str = ""
    """The time zone in which the file was recorded, if its owner named one."""
    is_cellwise: bool = False
    """Whether only the owner's hints set the format of numbers and dates."""

    @classmethod
    def of(
        cls,
        recipe: Recipe,
        opened: tables.Rows,
        read_as: Sequence[str],
        categories: Mapping[str, Sequence[str]] | None = None,
    ) -> Matching:
        is_private = recipe.privacy is not None and categories is None
        legacy: Legacy = "job" if LEGACY_MATCHING in read_as else None
        return cls(legacy, opened.rounded, categories or {}, is_private, zone_choice(read_as), CELLWISE in read_as)

    def matcher(self, declared: Categorical) -> Matcher:
        listed = set(declared.categories)
        added = [name for name in self.categories.get(declared.name, ()) if name not in listed]
        return Matcher(declared.categories, declared.missing, added=added, legacy=self.legacy)


_DEFAULT_MATCHING: Final = Matching()


@dataclass(frozen=True, slots=True)
class _Column:
    """A column's cells, with their row numbers in the file."""

    name: str
    cells: pa.Array
    rows: RowNumbers
    stored: pa.DataType
    """The type in the file."""
    matching: Matching

    @classmethod
    def of(cls, table: pa.Table, name: str, rows: RowNumbers, matching: Matching = _DEFAULT_MATCHING) -> _Column:
        stored = pa.float32() if name in matching.rounded else table[name].type
        return cls(name, _normalize_cells(table[name]), rows, stored, matching)

    def reject_where(self, invalid: Any, reason: str) -> None:
        """Raise `LearnerError` for the first row in which `invalid` is true, if any."""
        mask = np.asarray(invalid)
        if mask.any():
            raise LearnerError(
                Message.error(
                    "invalid-cell",
                    "Column {column}, row {row}: {reason}.",
                    column=self.name,
                    row=self.rows[np.argmax(mask)],
                    reason=reason,
                )
            )


def parse_rows(
    recipe: Recipe,
    columns: Sequence[Column],
    table: pa.Table,
    rows: RowNumbers,
    matching: Matching,
    *,
    labelled: bool = False,
) -> Rows:
    """Validate some of the recipe's columns in order, and then the label. Raises `LearnerError`."""
    numeric: dict[str, Floats] = {}
    codes: dict[str, Codes] = {}
    undeclared: dict[str, Undeclared] = {}
    notes: list[str] = []
    for declared in columns:
        column = _Column.of(table, declared.name, rows, matching)
        if isinstance(declared, Numeric | Date):
            values = _numbers(declared, column) if isinstance(declared, Numeric) else _seconds(declared, column, notes)
            numeric[declared.name] = values
            empty = bool(np.isnan(values).all())
        else:
            if isinstance(declared, Categorical):
                matched = _match_categories(declared, column)
                if declared.open:
                    undeclared[declared.name], column_codes = _open_categories(declared, matched)
                else:
                    column_codes = _categories(declared, column, matched, recipe.privacy is not None)
                notes += _category_notes(declared, matched, column_codes)
            else:
                column_codes = _ticks(column) if declared.checkbox else _booleans(column)
            codes[declared.name] = column_codes
            empty = bool((column_codes == MISSING).all())
        if empty:
            notes.append(Message.finding("column-empty", "column {column}: no values", column=declared.name))
        else:
            notes += checkbox_notes(declared, column.cells)
    labels = weights = None
    if labelled:
        labels = _labels(recipe, table, rows, matching, notes)
        if recipe.weight is not None:
            weights = _weights(recipe, _Column.of(table, recipe.weight, rows))
    return Rows(len(rows), numeric, codes, labels, tuple(notes), weights=weights, undeclared=undeclared)


def is_example(recipe: Recipe, table: pa.Table, matching: Matching) -> Mask:
    """Return a mask of the rows that have a label, and whose sample weight is not 0.

    The others are excluded before anything is counted, so that they cannot make a small group look large enough.
    """
    if recipe.weight is None:
        return _has_label(recipe, table, matching)
    is_weighted: Mask = parse_floats(_normalize_cells(table[recipe.weight]), ())[0] != 0
    return _has_label(recipe, table, matching) & is_weighted


def _has_label(recipe: Recipe, table: pa.Table, matching: Matching) -> Mask:
    """Return a mask of the rows whose label is neither empty nor a missing code. An invalid label counts as one."""
    if isinstance(label := recipe.label, Survival):
        return _has_time_and_event(label, table)
    column = _Column.of(table, recipe.label_name, np.empty(0, np.int64), matching)
    is_missing = np.asarray(column.cells.is_null())
    if isinstance(label, Numeric) and label.missing:
        values, invalid = parse_floats(column.cells, label.missing, column.stored, matching.legacy)
        is_missing = np.isnan(values) & ~np.asarray(invalid)
    elif isinstance(label, Categorical) and label.missing and _has_texts(column.cells):
        is_missing = _match(label, column).codes == MISSING
    return ~is_missing


def select_rows(table: pa.Table, rows: RowNumbers, kept: Mask) -> tuple[pa.Table, RowNumbers]:
    """Return the cells and the row numbers of the `kept` rows."""
    return (table, rows) if kept.all() else (table.filter(pa.array(kept)), rows[kept])


def _normalize_cells(column: pa.ChunkedArray) -> pa.Array:
    """Combine chunks, decode dictionaries, and convert NaN and empty strings to null and decimals to floats."""
    cells = plain(column.combine_chunks())
    if pa.types.is_decimal(cells.type) and cells.type.scale:
        return typed("number", cells)[0]
    if _is_text(cells) and (is_empty := pc.equal(cells, _EMPTY_TEXT)).true_count:
        return pc.if_else(is_empty, pa.scalar(None, pa.string()), cells)
    return cells


def _weights(recipe: Recipe, column: _Column) -> Floats:
    values = _floats(column, (), Message.of("sample weights must be numeric"))
    column.reject_where(np.isnan(values), Message.of("the sample weight is missing; fill it in, or remove the row"))
    column.reject_where(values < 0, Message.of("the sample weight is negative; use 0 for rows that should not count"))
    if recipe.family.weight_range is not None:
        low, high = recipe.family.weight_range
        limits = f"{recipe.family.name} need sample weights of 0, or from {low:g} to {high:g}; rescale them"
        column.reject_where((values < low) | (values > high), limits)
    return values


def _numbers(declared: Numeric, column: _Column) -> Floats:
    values = _floats(
        column, declared.missing, Message.of("if it marks a missing value, add it to the column's `missing` list")
    )
    column.reject_where(np.abs(values) > VALUE_MAX, Message.of("the magnitude exceeds {limit:g}", limit=VALUE_MAX))
    return transformed(declared, values)


def _seconds(declared: Date, column: _Column, notes: list[str]) -> Floats:
    """Parse dates and times as whole seconds since 1970-01-01 on the local clock, and add to the `notes`."""
    try:
        times = read_times(column.cells, declared.zone, column.matching.file_zone)
    except tables.TableError as error:
        raise LearnerError(f"Column {column.name}: {error}.") from error
    _require_format(column, times.invalid, DAY_OR_MONTH_FIRST, ("day-first", "month-first"))
    column.reject_where(
        times.invalid,
        Message.of(
            "not a date; write it as 2024-01-31 or 2024-01-31 14:30, or leave the cell empty. For Excel serial "
            "numbers, pass {read_as}",
            read_as=Message.remedy("read_as", f"excel-date={column.name}"),
        ),
    )
    column.reject_where(times.refused, why_refused(declared.zone))
    notes += date_notes(declared, column.cells, times.shifted, column.matching.file_zone)
    return np.floor(times.local)


def _floats(column: _Column, markers: Sequence[float | str], hint: str) -> Floats:
    """Parse cells as floats, with NaN for missing values. `hint` is added to the error for a non-numeric cell."""
    values, invalid = parse_floats(column.cells, markers, column.stored, column.matching.legacy)
    if not invalid.true_count:
        return values
    _require_format(column, invalid, _WITH_SEPARATORS, ("decimal-comma", "decimal-point"))
    first = pc.index(invalid, True).as_py()
    cause = cause_of(column.cells[first].as_py()) if _is_text(column.cells) else None
    if cause and are_bands(column.cells.drop_null().unique().to_pylist()):
        cause = Message.of("the column has bands, so the job must declare it as categorical")
    if not cause and typed("time", column.cells[first : first + 1])[0][0].is_valid:
        cause = Message.of(
            "it is a date, so the job must declare the column as one. If it was drafted from Excel serial numbers, "
            "draft it again with --read-as {hint}",
            hint=shlex.quote(f"excel-date={column.name}"),
        )
    column.reject_where(invalid, Message.of("not a finite number; {advice}", advice=cause or hint))
    return values


def _require_format(column: _Column, invalid: Any, pattern: str, hints: tuple[str, str]) -> None:
    """If invalid cells match the pattern, name the two hints that could make them valid."""
    if not column.matching.is_cellwise or not _is_text(column.cells):
        return
    matches = np.asarray(pc.match_substring_regex(column.cells, pattern).fill_null(False))
    column.reject_where(
        np.asarray(invalid) & matches,
        Message.of(
            "a private job reads each cell on its own, so it cannot infer the column's format. Pass {first} or "
            "{second}, and write all cells in that format",
            first=Message.remedy("read_as", hints[0]),
            second=Message.remedy("read_as", hints[1]),
        ),
    )


def parse_floats(
    cells: pa.Array, markers: Sequence[float | str], stored: pa.DataType | None = None, legacy: Legacy = None
) -> tuple[Floats, pa.Array]:
    """Return the values, with NaN for missing and invalid cells, and a mask of the invalid ones."""
    values, at, _ = parse_coded_numbers(cells, markers, stored or cells.type, legacy)
    invalid = np.zeros(len(cells), np.bool_)
    invalid[at] = True
    return values, pa.array(invalid)


@dataclass(frozen=True, slots=True)
class _Matched:
    """The cells of a categorical column, compared with the declared categories."""

    codes: Codes
    unknown: pa.Array
    """The name of the category of each row whose code is `UNKNOWN`."""
    respelled: Counter[str]
    """The rows of each category that the file writes in another way, such as 1067 for 01067."""


def _categories(declared: Categorical, column: _Column, matched: _Matched, is_private: bool) -> Codes:
    if declared.unknown == "refuse":
        column.reject_where(matched.codes == UNKNOWN, Message.of("the category is not in the recipe"))
    _require_known(declared, matched, is_private)
    return matched.codes


def _open_categories(declared: Categorical, matched: _Matched) -> tuple[Undeclared, Codes]:
    codes = matched.codes.copy()
    undeclared, codes[matched.codes == UNKNOWN] = number_undeclared(declared, matched.unknown, UNKNOWN)
    return undeclared, codes


def _match_categories(declared: Categorical, column: _Column) -> _Matched:
    if not _has_texts(cells := column.cells):
        raise LearnerError(
            Message.of(
                "Column {column} has type {type}, but the recipe declares it as categorical.",
                column=column.name,
                type=cells.type,
            )
        )
    if pa.types.is_floating(cells.type):
        column.reject_where(
            pc.greater(pc.abs(cells), EXACT_INTEGER_MAX).fill_null(False),
            "a floating-point category above 2^53 has lost digits; store the column as text or integers",
        )
    return _match(declared, column)


def _has_texts(cells: pa.Array) -> bool:
    """Whether cells of this type can be categories."""
    kinds = (pa.types.is_string, pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal, pa.types.is_boolean)
    return any(is_kind(cells.type) for is_kind in kinds)


def _match(declared: Categorical, column: _Column) -> _Matched:
    encoded, matcher = column.cells.dictionary_encode(), column.matching.matcher(declared)
    texts = [text or "" for text in cell_texts(encoded.dictionary)]
    indices, names = encoded.indices.fill_null(len(texts)).to_numpy(), matcher.spellings(texts)
    if column.matching.is_private and matcher.depends_on_other_cells:
        raise LearnerError(
            Message.of(
                "Column {column} has ambiguous codes, such as 4.1 beside 4.10, or 1 beside 2 for yes and no. For a "
                "private job, spell its values as the recipe does: map them with {lepton data convert}.",
                column=declared.name,
            )
        )
    known = {name: code for code, name in enumerate(declared.categories)} | dict.fromkeys(declared.missing, MISSING)
    codes = np.array([*(known.get(name, UNKNOWN) for name in names), MISSING], np.int32)[indices]
    respelled: Counter[str] = Counter()
    for text, name, rows in zip(texts, names, np.bincount(indices).tolist(), strict=False):
        if name != text and matcher.is_respelled(text, name):
            respelled[name] += rows
    return _Matched(codes, pa.array(names, pa.string()).take(indices[codes == UNKNOWN]), respelled)


def _category_notes(declared: Categorical, matched: _Matched, codes: Codes) -> Iterator[str]:
    if matched.respelled:
        yield respelled_categories(declared.name, matched.respelled)
    if (is_unknown := codes[matched.codes == UNKNOWN] == UNKNOWN).any():
        counts = Counter(matched.unknown.filter(pa.array(is_unknown)).to_pylist())
        text = Message.of("{rows_have} a category that is not in the recipe", rows_have=rows_have(counts.total()))
        text += examples_of(counts, declared.categories)
        yield unknown_categories(declared.name, counts.total(), len(codes), text)


def _require_known(declared: Categorical, matched: _Matched, is_private: bool) -> None:
    """Reject a column of mostly unknown categories, which usually means that they are spelled differently."""
    unknown = len(matched.unknown)
    if unknown < SHOWN_ROWS_MIN or 2 * unknown <= (matched.codes != MISSING).sum():
        return
    expected = ", ".join(map(repr, declared.categories[:3]))
    if len(declared.categories) > 3:
        expected = Message.of("{names} and {count} more", names=expected, count=len(declared.categories) - 3)
    examples = examples_of(Counter(matched.unknown.to_pylist()), declared.categories)
    alternative = "" if is_private else Message.of(" or set open = true")
    raise LearnerError(
        Message.of(
            "Column {column}: most rows have categories that are not in the recipe{examples}. Expected {expected}. "
            "Map them with {lepton data convert}. If they are new categories, a job must list them{alternative}.",
            column=declared.name,
            examples=examples,
            expected=expected,
            alternative=alternative,
        )
    )


def _booleans(column: _Column) -> Codes:
    values, invalid = typed("boolean", column.cells)
    counts = _count_texts(column.cells.filter(invalid))
    column.reject_where(
        invalid,
        Message.of(
            'expected true or false; if it is a count, the job must declare it as kind = "numeric". If the value is '
            "a missing code, pass {missing}",
            missing=missing_options(column.name, codes_among(counts, ("0", "1")), counts),
        ),
    )
    true, false = (BOOLEAN_CATEGORIES.index(name) for name in ("true", "false"))
    return _to_numpy(pc.if_else(values, true, false).cast(pa.float64()), MISSING).astype(np.int32)


def _ticks(column: _Column) -> Codes:
    values, invalid = ticks(column.cells)
    column.reject_where(
        invalid, Message.of("a checkbox must be empty, yes or no, or have one kind of mark, such as 1 or x")
    )
    return np.asarray(np.where(values, BOOLEAN_CATEGORIES.index("true"), BOOLEAN_CATEGORIES.index("false")), np.int32)


def survival_labels(label: Survival, table: pa.Table, rows: np.ndarray[Any, Any]) -> Floats:
    """Parse the time and event columns as signed times, for the rows that have both.

    `rows` are the row numbers. Raises `LearnerError`.
    """
    table, rows = select_rows(table, rows, _has_time_and_event(label, table))
    time, event = (_Column.of(table, name, rows) for name in (label.name, label.event))
    advice = Message.of(
        "the time must be a duration, such as the days from diagnosis to the event or the last follow-up"
    )
    times = _floats(time, (), advice)
    time.reject_where(
        ~((times >= 0) & (times <= VALUE_MAX)),
        Message.of(
            "the time must be between 0 and {limit:g}{advice}", limit=VALUE_MAX, advice=advice_on_codes(label.name)
        ),
    )
    flags, not_boolean = typed("boolean", event.cells)
    numbers = _to_numpy(pc.if_else(not_boolean, typed("number", event.cells)[0], flags.cast(pa.float64())), np.nan)
    is_other = (numbers != 0) & (numbers != 1)
    counts = _count_texts(event.cells.filter(pa.array(is_other)))
    advice = advice_on_codes(label.event, codes_among(counts, ("0", "1")), counts)
    event.reject_where(is_other, Message.of("the event must be 1 (observed) or 0 (censored){advice}", advice=advice))
    return signed_times(times, numbers == 1)


def _has_time_and_event(label: Survival, table: pa.Table) -> Mask:
    time, event = (_normalize_cells(table[name]).is_valid() for name in (label.name, label.event))
    return np.asarray(pc.and_(time, event))


def _labels(recipe: Recipe, table: pa.Table, rows: RowNumbers, matching: Matching, notes: list[str]) -> Floats:
    """Parse the label of rows that `is_example` kept, and add to the `notes`."""
    column = _Column.of(table, recipe.label_name, rows, matching)
    match recipe.label:
        case Survival():
            values = survival_labels(recipe.label, table, rows)
        case Numeric():
            values = _numbers(recipe.label, column)
        case Categorical():
            matched = _match_categories(recipe.label, column)
            undeclared, codes = _open_categories(recipe.label, matched)
            if (is_unknown := (codes < 0) | (codes >= len(recipe.classes))).any():
                used = [recipe.classes[code] for code in np.unique(codes[~is_unknown])]
                advice = advice_on_classes(column.name, recipe.classes, undeclared.counts(codes), used)
                column.reject_where(
                    is_unknown,
                    Message.of(
                        "the label must be one of {classes}{advice}",
                        classes=format_names(recipe.classes),
                        advice=advice,
                    ),
                )
            notes += _category_notes(recipe.label, matched, codes)
            values = codes.astype(np.float64)
        case str():
            values = _floats(column, [], Message.of("the label must be 0 or 1, or the recipe must list its classes"))
            is_other = (values != 0) & (values != 1)
            counts = Counter(f"{value:.0f}" for value in values[is_other & (values == np.floor(values))])
            used = [name for name in ("0", "1") if int(name) in values]
            advice = advice_on_classes(column.name, ("0", "1"), counts, used)
            column.reject_where(is_other, Message.of("the label must be 0 or 1{advice}", advice=advice))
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
    if len(names) <= 5:
        return ", ".join(names)
    return Message.of("{names} and {count} more", names=", ".join(names[:5]), count=len(names) - 5)
