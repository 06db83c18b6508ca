"""Reads a site's table against a plan. A value that doesn't fit is an error with a remedy; it never becomes missing.

Messages quote values, so they are for the data owner only.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.analytics.data.choices import NO_CHOICES, Choices, option
from node.analytics.data.values import (
    DIGIT_LEVELS_MAX,
    is_marker,
    match_levels,
    number_text,
    off_grid,
    spelling_key,
)
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.names import LISTED_MAX, closest, listed
from node.analytics.spec.plan import LEVELS_MAX, CategoricalColumn, NumericColumn, Plan
from node.analytics.sums.frame import MISSING_CODE, Frame
from node.base.table_formats import STATISTICAL_KINDS
from node.tables import (
    Rows,
    SuspectedCode,
    TableSource,
    as_text,
    booleans_as_digits,
    column_names,
    describe_codes,
    find_missing_codes,
    is_customary_code,
    open_rows,
    plain,
    typed,
)
from node.tables.column_hints import describe_unmatched
from node.tables.matching import match_names
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.value_labels import is_nonresponse, why_coded_differently

UNDECLARED_CODE = -2
PROBLEMS_MAX = 20
_SHOWN_CHARACTERS_MAX = 40
_SAMPLE_CELLS = 100
_AMEND = "lepton study amend --data FILE"


@dataclass(frozen=True, slots=True)
class SiteRows:
    """A site's table."""

    frame: Frame
    """Every row of the file."""
    kept: NDArray[np.bool_]
    """The rows that the owner did not drop."""
    notes: tuple[str, ...]
    suspected: tuple[SuspectedCode, ...] = ()
    """Missing codes that are neither declared nor confirmed as real. `frame` has them as values."""


class NumberReader:
    """Collects a numeric column, batch by batch."""

    def __init__(
        self, name: str, column: NumericColumn, codes: Sequence[str], rows: int, nonresponses: Collection[float]
    ) -> None:
        self.name, self.column, self.nonresponses = name, column, nonresponses
        self.values = np.full(rows, np.nan)
        self.coded: Counter[str] = Counter()
        """The number of rows with each missing code."""
        self.first_text: tuple[int, str] | None = None
        """The row and the text of the first cell that is not a number."""
        self.first_off_grid: tuple[int, float] | None = None
        self._numbers = {number: code for code in codes if (number := as_number(code)) is not None}
        self._texts = {spelling_key(code): code for code in codes}

    def add(self, cells: Any, rows: NDArray[np.int64], start: int) -> None:
        numbers = self.values[start : start + len(rows)]
        numbers[:] = self._parse(cells, rows)
        numbers += 0.0
        for number, code in self._numbers.items():
            is_coded = numbers == number
            self.coded[code] += int(is_coded.sum())
            numbers[is_coded] = np.nan
        if self.column.resolution is not None and self.first_off_grid is None:
            wrong = np.flatnonzero(off_grid(numbers, self.column.resolution))
            self.first_off_grid = (int(rows[wrong[0]]), float(numbers[wrong[0]])) if len(wrong) else None

    def _parse(self, cells: Any, rows: NDArray[np.int64]) -> Any:
        values, at = parse_numbers(cells)
        if len(at) and pa.types.is_string(cells.type):
            values, at = parse_numbers(booleans_as_digits(cells))
        if len(at) and self.first_text is None:
            texts = pc.fill_null(as_text(cells.take(at)), str(cells.type))
            for entry in pc.value_counts(texts).to_pylist():
                text = entry["values"]
                if (code := self._texts.get(spelling_key(text))) is None:
                    self.first_text = (int(rows[at[pc.index(texts, text).as_py()]]), text)
                    break
                self.coded[code] += entry["counts"]
        return values

    def problems(self, k: int) -> list[str]:
        problems = []
        if self.first_text is not None:
            row, text = self.first_text
            problems.append(
                f"{self.name}: {text[:_SHOWN_CHARACTERS_MAX]!r} in row {row} is not a number. Correct it, "
                f"or if it means missing, pass {option('--missing', self.name, text)}"
            )
        if self.first_off_grid is not None:
            row, number = self.first_off_grid
            problems.append(
                f"{self.name}: {number_text(number)} in row {row} does not fit the resolution "
                f"{self.column.resolution:g}. To change the resolution, run: {_AMEND}"
            )
        return problems


class LevelReader:
    """Collects a categorical column, batch by batch."""

    def __init__(
        self, name: str, column: CategoricalColumn, codes: Sequence[str], rows: int, labels: Mapping[float | str, str]
    ) -> None:
        self.name, self.column, self.labels = name, column, labels
        self.values = np.full(rows, MISSING_CODE, np.int16)
        self.coded: Counter[str] = Counter()
        """The number of rows with each missing code."""
        self.undeclared: Counter[str] = Counter()
        """The number of rows with each other value. It stops growing at `LEVELS_MAX` + 1 values."""
        self._codes = codes

    def add(self, cells: Any, rows: NDArray[np.int64], start: int) -> None:
        texts = as_text(cells)
        if texts.null_count != cells.null_count:
            raise AnalyticsError(f"{self.name} has the type {cells.type}: convert it to text")
        encoded = texts.dictionary_encode()
        distinct = encoded.dictionary.to_pylist()
        indices = pc.fill_null(encoded.indices, len(distinct)).to_numpy()
        counts = np.bincount(indices, minlength=len(distinct)).tolist()
        codes = {spelling_key(code): code for code in self._codes}
        table = np.full(len(distinct) + 1, MISSING_CODE, np.int16)
        for at, (text, level) in enumerate(zip(distinct, match_levels(self.column.levels, distinct), strict=True)):
            code = codes.get(spelling_key(text))
            if code is not None and (code == text or text not in self.column.levels):
                self.coded[code] += counts[at]
            elif level is not None:
                table[at] = level
            else:
                table[at] = UNDECLARED_CODE
                if text in self.undeclared or len(self.undeclared) <= LEVELS_MAX:
                    self.undeclared[text] += counts[at]
        self.values[start : start + len(rows)] = table[indices]

    def coding_problem(self) -> str:
        """What to do if the values are probably other names for the levels, such as 1 and 2 for male and female."""
        name, levels = self.name, self.column.levels
        why = why_coded_differently(name, levels, self.undeclared, is_labelled=bool(self.labels))
        if not why or (self.values >= 0).any():
            return ""
        return (
            f"{name}: none of your {_levels(list(self.undeclared))} is in the study, which has {listed(levels)}; "
            f"{why}. Recode them with `lepton data convert`, or pass {option('--omit', name)} to take part without the "
            f"column. Only if they are different categories, run: lepton study amend {option('--level', name, 'LEVEL')}"
        )

    def problems(self, k: int) -> list[str]:
        if problem := self.coding_problem():
            return [problem]
        name, problems = self.name, []
        # "unknown" in a CSV file may be a level too, and the advice covers both.
        codes = [text for text in self.undeclared if means_missing(text, self.column, is_labelled=True)]
        common = [text for text, rows in self.undeclared.items() if rows >= k and text not in codes]
        rare = [text for text, rows in self.undeclared.items() if rows < k and text not in codes]
        if codes:
            options = " ".join(option("--missing", name, code) for code in codes)
            problems.append(
                f"{name}: undeclared {_levels(codes)}. For a missing value, pass {options}; "
                f"for a level, run: lepton study amend {option('--level', name, codes[0])}"
            )
        rare_options = (
            f"pass {option('--drop-undeclared', name)} to drop those rows, "
            f"or {option('--omit', name)} to take part without the column"
        )
        if are_counts(self.column, {text: self.undeclared[text] for text in (*common, *rare)}, k):
            problems.append(
                f"{name}: undeclared {_levels([*common, *rare])}; the study has {listed(self.column.levels)}. "
                f"To make the column numeric, run: {_AMEND}. Or {rare_options}"
            )
            return problems
        if common:
            problems.append(
                f"{name}: undeclared {_levels(common)}; the study has {listed(self.column.levels)}. "
                f"Recode other spellings with `lepton data convert`. To add new levels, run: {_AMEND}. "
                f"Or pass {option('--omit', name)} to take part without the column"
            )
        if rare:
            options = " ".join(option("--level", name, text) for text in rare[:LISTED_MAX])
            problems.append(
                f"{name}: undeclared {_levels(rare)}, with fewer than {k} rows here. Levels are public, so add only "
                f"standard categories: lepton study amend {options}\n    Or {rare_options}"
            )
        return problems


Reader = NumberReader | LevelReader


def read_rows(
    source: TableSource, plan: Plan, choices: Choices = NO_CHOICES, read_as: ReadAs = AUTO_DETECT
) -> SiteRows:
    """Read the plan's columns. Raises `TableError`, or `AnalyticsError` with every problem and its remedy."""
    rows, readers = read_columns(source, plan, choices, read_as)
    problems = [_absent(name, source, plan) for name in plan.columns if name not in (*rows.names, *choices.omit)]
    for name, reader in readers.items():
        if isinstance(reader, NumberReader) or name not in choices.drop_undeclared:
            problems += reader.problems(plan.k)
    suspected = suspected_codes(readers, choices, read_as)
    if problems:
        more = [f"and {len(problems) - PROBLEMS_MAX} more"] if len(problems) > PROBLEMS_MAX else []
        lines = [*problems[:PROBLEMS_MAX], *more, *describe_suspected(suspected)]
        raise AnalyticsError("\n  ".join([f"{source.name} does not fit the study:", *lines]))
    frame, kept = _frame(rows, readers, choices)
    notes = [*rows.notes, *(note for reader in readers.values() for note in _code_notes(reader))]
    if source.kind not in STATISTICAL_KINDS:
        notes += [note for name in rows.names for note in _unmatched(readers[name], choices.missing.get(name, ()))]
    return SiteRows(frame, kept, tuple(notes), suspected)


def read_unchecked(source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs) -> SiteRows:
    """Like `read_rows`, for a table that need not fit the plan. It is for comparisons only, never for queries."""
    return SiteRows(*_frame(*read_columns(source, plan, choices, read_as), choices), ())


def _frame(rows: Rows, readers: Mapping[str, Reader], choices: Choices) -> tuple[Frame, NDArray[np.bool_]]:
    """The columns, and the rows that the owner did not drop."""
    frame = Frame(
        rows.count,
        {name: reader.values for name, reader in readers.items() if isinstance(reader, NumberReader)},
        {name: reader.values for name, reader in readers.items() if isinstance(reader, LevelReader)},
    )
    kept = np.ones(frame.rows, np.bool_)
    for name in choices.drop_incomplete:
        kept &= frame.present(name)
    for name in frame.codes.keys() & choices.drop_undeclared:
        is_undeclared = frame.codes[name] == UNDECLARED_CODE
        kept &= ~is_undeclared
        frame.codes[name][is_undeclared] = MISSING_CODE
    return frame, kept


def suspected_codes(readers: Mapping[str, Reader], choices: Choices, read_as: ReadAs) -> tuple[SuspectedCode, ...]:
    """The missing codes in the numeric columns that are neither declared nor confirmed as real."""
    codes: list[SuspectedCode] = []
    for name, reader in readers.items():
        if isinstance(reader, NumberReader):
            confirmed = [number for text in choices.real.get(name, ()) if (number := as_number(text)) is not None]
            real = {*confirmed, *read_as.real_in(name)}
            codes += find_missing_codes(name, reader.values, real=real, labelled=reader.nonresponses)
    return tuple(codes)


def describe_suspected(codes: Sequence[SuspectedCode]) -> list[str]:
    """One message for all codes, or none. A study's options need a name that has `=` in backticks."""
    quoted = [replace(code, column=f"`{code.column}`") if "=" in code.column else code for code in codes]
    return [describe_codes(quoted)] if codes else []


def read_columns(source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs) -> tuple[Rows, dict[str, Reader]]:
    """Read the plan's columns without judging them. An absent column is all missing."""
    for name in (*choices.missing, *choices.real, *choices.omit, *choices.drop_incomplete, *choices.drop_undeclared):
        plan.column(name)
    wanted = [name for name in plan.columns if name not in choices.omit]
    texts = {
        name: (*column.levels, *(code for code in column.missing if as_number(code) is not None))
        for name, column in plan.columns.items()
        if isinstance(column, CategoricalColumn)
    }
    if source.kind in STATISTICAL_KINDS:
        # Only the file's reader sees both the codes and their labels.
        read_as = with_missing_codes(source, read_as, choices)
    missing = {name: plan.columns[name].missing for name in texts}
    rows = open_rows(source, columns=wanted, texts=texts, missing=missing, only=True, read_as=read_as)
    require_readable(rows, source)
    readers: dict[str, Reader] = {}
    for name, column in plan.columns.items():
        codes = (*column.missing, *choices.missing.get(name, ()))
        if isinstance(column, NumericColumn):
            readers[name] = NumberReader(name, column, codes, rows.count, rows.nonresponses.get(name, ()))
        else:
            readers[name] = LevelReader(name, column, codes, rows.count, rows.value_labels.get(name, {}))
    start = 0
    for batch in rows.batches:
        if start + len(batch.rows) <= rows.count:
            for name in rows.names:
                readers[name].add(plain(batch.cells.column(name)), batch.rows, start)
        start += len(batch.rows)
    if start > rows.count:
        raise AnalyticsError(f"{source.name} changed while it was read: try again")
    # The first pass also counts lines of blanks.
    for reader in readers.values():
        reader.values = reader.values[:start]
    return replace(rows, count=start), readers


def with_missing_codes(source: TableSource, read_as: ReadAs, choices: Choices) -> ReadAs:
    """Add the site's own missing codes as hints, for the columns that the file has."""
    if not choices.missing:
        return read_as
    names = match_names(list(choices.missing), column_names(source, read_as))
    hints = [(own, code) for own, name in names.items() for code in choices.missing[name]]
    return replace(read_as, missing=(*read_as.missing, *hints))


def require_readable(rows: Rows, source: TableSource) -> None:
    """Raise `AnalyticsError` unless the table has rows, and all can be read."""
    if rows.broken is not None:
        raise AnalyticsError(
            f"{source.name}, row {rows.broken.row} cannot be read ({rows.broken.reason}): fix or delete it"
        )
    if not rows.count:
        raise AnalyticsError(f"{source.name} has no rows below the header: choose another file")


def means_missing(text: str, column: CategoricalColumn, *, is_labelled: bool) -> bool:
    """Whether an undeclared value looks like a missing code. A 9 after the levels 1 to 8 doesn't."""
    number = as_number(text)
    if number is None:
        return is_marker(text) or (is_labelled and is_nonresponse(text))
    return is_customary_code(number) and (
        number < 0 or not {as_number(level) for level in column.levels} & {number - 1, number + 1}
    )


def are_counts(column: CategoricalColumn, undeclared: Mapping[str, int], k: int) -> bool:
    """Whether a column that was drafted as a few digits has other numbers here that cannot simply become levels."""
    return (
        all(len(level) == 1 and level.isdigit() for level in column.levels)
        and all(as_number(text) is not None for text in undeclared)
        and any(rows < k or len(column.levels) + len(undeclared) > DIGIT_LEVELS_MAX for rows in undeclared.values())
    )


def parse_numbers(cells: Any) -> tuple[NDArray[np.float64], NDArray[np.intp]]:
    """The values, with NaN for anything but a finite number, and the indices of the cells that hold something else."""
    if pa.types.is_string(cells.type) or pa.types.is_boolean(cells.type):
        # A plain cast is several times as fast as `typed`, but a failed one is slow, so a few cells are tried first.
        with suppress(pa.ArrowInvalid):
            cells[:_SAMPLE_CELLS].cast(pa.float64())
            numbers = cells.cast(pa.float64()).to_numpy(zero_copy_only=False)
            if np.count_nonzero(np.isfinite(numbers)) == len(cells) - cells.null_count:
                return numbers, np.empty(0, np.intp)
    values, invalid = typed("number", cells)
    return values.to_numpy(zero_copy_only=False), np.flatnonzero(invalid.to_numpy(zero_copy_only=False))


def _absent(name: str, source: TableSource, plan: Plan) -> str:
    similar = closest(name, [other for other in column_names(source) if other not in plan.columns])
    rename = f"If it is {similar!r}, rename that" if similar else "Add it"
    return f"{name}: there is no such column. {rename}, or pass {option('--omit', name)} to take part without it"


def _levels(texts: Sequence[str]) -> str:
    return ("level " if len(texts) == 1 else "levels ") + listed(text[:_SHOWN_CHARACTERS_MAX] for text in texts)


def _code_notes(reader: Reader) -> list[str]:
    return [
        f"{reader.name}: {code!r} is read as missing in {rows_text(rows)}" for code, rows in (+reader.coded).items()
    ]


def _unmatched(reader: Reader, codes: Sequence[str]) -> list[str]:
    matched = set(map(spelling_key, +reader.coded))
    return [describe_unmatched(reader.name, code) for code in codes if spelling_key(code) not in matched]


def rows_text(rows: int) -> str:
    """Such as `1 row` or `1,200 rows`."""
    return "1 row" if rows == 1 else f"{rows:,} rows"
