"""Reads a site's table against a plan. A value that doesn't fit is an error with a remedy; it never becomes missing.

Messages quote values, so they are for the data owner only.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.analytics.data.choices import NO_CHOICES, Choices, option
from node.analytics.data.dates import day_numbers, placeholder_problem
from node.analytics.data.deriving import check_derived, with_derived
from node.analytics.data.persons import identifier_keys
from node.analytics.data.values import (
    DIGIT_LEVELS_MAX,
    is_marker,
    number_text,
    off_grid,
)
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.names import LISTED_MAX, closest, listed
from node.analytics.spec.plan import LEVELS_MAX, CategoricalColumn, NumericColumn, Plan, is_identifier
from node.analytics.sums.frame import MISSING_CODE, Frame
from node.base.table_formats import STATISTICAL_KINDS
from node.tables import (
    Rows,
    SuspectedCode,
    TableSource,
    as_text,
    column_names,
    describe_codes,
    find_missing_codes,
    is_customary_code,
    open_rows,
    plain,
)
from node.tables.checkboxes import NOTED_ROWS_MIN, UNDECLARED, UNKNOWN_MARKERS, Marks, count_marks, is_checkbox, ticks
from node.tables.column_hints import describe_unmatched
from node.tables.matcher import NO_CODE, Legacy, Matcher, cell_texts, differing_in_zeros
from node.tables.matching import match_names
from node.tables.numbers import parse_coded_numbers
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.typed import widened
from node.tables.value_labels import is_nonresponse, why_coded_differently

UNDECLARED_CODE = -2
PROBLEMS_MAX = 20
_SHOWN_CHARACTERS_MAX = 40
_CHUNK_ROWS = 1 << 14
"""The indices of so many distinct values fit in int16."""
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
        self,
        name: str,
        column: NumericColumn,
        codes: Sequence[str],
        rows: int,
        nonresponses: Collection[float],
        legacy: Legacy,
        *,
        is_rounded: bool,
    ) -> None:
        self.name, self.column, self.nonresponses = name, column, nonresponses
        self.values = np.full(rows, np.nan)
        self.coded: Counter[str] = Counter()
        """The number of rows with each missing code."""
        self.first_text: tuple[int, str] | None = None
        """The row and the text of the first cell that is not a number."""
        self.first_off_grid: tuple[int, float] | None = None
        self._codes, self._legacy, self._is_rounded = codes, legacy, is_rounded

    def add(self, stored: Any, rows: NDArray[np.int64], start: int) -> None:
        cells = widened(stored) if self._legacy is None else plain(stored)
        numbers = self.values[start : start + len(rows)]
        type_ = pa.float32() if self._is_rounded else stored.type
        values, invalid, found = parse_coded_numbers(cells, self._codes, type_, self._legacy)
        numbers[:] = values + 0.0
        for code, count in zip(self._codes, np.bincount(found[found != NO_CODE]).tolist(), strict=False):
            self.coded[code] += count
        if len(invalid) and self.first_text is None:
            self.first_text = (int(rows[invalid[0]]), as_text(cells.take(invalid[:1]))[0].as_py() or str(cells.type))
        if self.column.resolution is not None and self.first_off_grid is None:
            wrong = np.flatnonzero(off_grid(numbers, self.column.resolution))
            self.first_off_grid = (int(rows[wrong[0]]), float(numbers[wrong[0]])) if len(wrong) else None

    def finish(self, rows: int) -> None:
        self.values = self.values[:rows]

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


class IdentifierReader(NumberReader):
    """Collects a column of ids, as keys that can only be compared."""

    def add(self, stored: Any, rows: NDArray[np.int64], start: int) -> None:
        self.values[start : start + len(rows)] = identifier_keys(plain(stored), self._codes, self.coded)


class DateReader(NumberReader):
    """Collects a column of dates, as days since 1970."""

    def add(self, stored: Any, rows: NDArray[np.int64], start: int) -> None:
        cells = plain(stored)
        self.values[start : start + len(rows)], invalid, coded = day_numbers(cells, self._codes)
        self.coded += coded
        if len(invalid) and self.first_text is None:
            self.first_text = (int(rows[invalid[0]]), as_text(cells.take(invalid[:1]))[0].as_py() or str(cells.type))

    def problems(self, k: int) -> list[str]:
        if self.first_text is None:
            return placeholder_problem(self.name, self.values)
        row, text = self.first_text
        return [
            f"{self.name}: {text[:_SHOWN_CHARACTERS_MAX]!r} in row {row} is not a date such as 2024-01-31. Convert the "
            f"column with `lepton data convert`, or if it means missing, pass {option('--missing', self.name, text)}"
        ]


class LevelReader:
    """Collects a categorical column, batch by batch."""

    def __init__(
        self,
        name: str,
        column: CategoricalColumn,
        codes: Sequence[str],
        rows: int,
        labels: Mapping[float | str, str],
        legacy: Legacy,
    ) -> None:
        self.name, self.column, self.labels = name, column, labels
        self.values = np.full(rows, MISSING_CODE, np.int16)
        self.coded: Counter[str] = Counter()
        """The number of rows with each missing code."""
        self.undeclared: Counter[str] = Counter()
        """The number of rows with each other value. It stops growing at `LEVELS_MAX` + 1 values."""
        self.respelled: dict[str, str] = {}
        """The level of each value that the file writes in another way, such as 1067 for 01067."""
        self.marks = Marks()
        """The cells of a checkbox."""
        self._matcher = Matcher(column.levels, codes, legacy=legacy)
        self._codes, self._legacy = codes, legacy
        self._chunks: list[tuple[slice, Any]] = []
        """Runs of rows with their distinct cells. Until `finish`, `values` has the indices of those."""

    def add(self, stored: Any, rows: NDArray[np.int64], start: int) -> None:
        cells = plain(stored)
        if not pa.types.is_string(cells.type) and as_text(cells).null_count != cells.null_count:
            raise AnalyticsError(f"{self.name} has the type {cells.type}: convert it to text")
        if self.column.checkbox:
            cells = self._with_ticks_as_levels(cells)
        for offset in range(0, len(cells) if cells.null_count < len(cells) else 0, _CHUNK_ROWS):
            encoded = cells[offset : offset + _CHUNK_ROWS].dictionary_encode()
            part = slice(start + offset, start + offset + len(encoded))
            self.values[part] = pc.fill_null(encoded.indices, len(encoded.dictionary)).to_numpy()
            self._chunks.append((part, encoded.dictionary))

    def _with_ticks_as_levels(self, cells: Any) -> Any:
        self.marks += count_marks(cells)
        no, yes = self.column.levels[:2]
        if ticks(pa.array([no]))[0][0].as_py():
            no, yes = yes, no
        return pc.coalesce(pc.if_else(ticks(cells)[0], yes, no), as_text(cells))

    def checkbox_notes(self) -> list[str]:
        """What the owner should know about the meaning of an empty cell."""
        if self.column.checkbox:
            notes = [self.marks.assumption, self.marks.doubt] if self.marks.empty else []
            return [f"{self.name}: {note}" for note in notes if note]
        if len(self.column.levels) != 2 or len(self.values) < NOTED_ROWS_MIN or self.coded or self.undeclared:
            return []
        levels = pa.array(self.column.levels).take(pa.array(self.values, mask=self.values < 0))
        return [f"{self.name}: {UNDECLARED}"] if is_checkbox(self.name, levels) else []

    def finish(self, rows: int) -> None:
        """Match the values. That needs all of them: 4.10 is not 4.1 in a column that has both."""
        for _, distinct in self._chunks:
            self._matcher.observe(filter(None, cell_texts(distinct, self._legacy)))
        for part, distinct in self._chunks:
            texts = [text or "" for text in cell_texts(distinct, self._legacy)]
            counts = np.bincount(self.values[part]).tolist()
            codes = map(self._count, texts, self._matcher.spellings(texts), counts)
            self.values[part] = np.array([*codes, MISSING_CODE], np.int16)[self.values[part]]
        self.values, self._chunks = self.values[:rows], []

    def _count(self, text: str, name: str, rows: int) -> int:
        """Take note of a value that is read as `name`, and return its code."""
        if name in self._codes:
            self.coded[name] += rows
            return MISSING_CODE
        if name in self.column.levels:
            if name != text and self._matcher.is_respelled(text, name):
                self.respelled[text] = name
            return self.column.levels.index(name)
        if text in self.undeclared or len(self.undeclared) <= LEVELS_MAX:
            self.undeclared[text] += rows
        return UNDECLARED_CODE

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
        if differing_in_zeros([*common, *rare], self.column.levels):
            problems.append(
                f"{name}: some values differ from a level only in leading zeros or trailing zeros, which spreadsheets "
                "remove. If they are that level, export the column again as text"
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
    problems = [describe_absent(name, source, plan) for name in readers if name not in (*rows.names, *choices.omit)]
    for name, reader in readers.items():
        if isinstance(reader, NumberReader) or name not in choices.drop_undeclared:
            problems += reader.problems(plan.k)
    suspected = suspected_codes(readers, choices, read_as)
    frame, kept = _frame(plan, rows, readers, choices)
    derived_problems, derived_notes = check_derived(plan, frame, kept, choices.omit)
    if problems := problems or derived_problems:
        more = [f"and {len(problems) - PROBLEMS_MAX} more"] if len(problems) > PROBLEMS_MAX else []
        lines = [*problems[:PROBLEMS_MAX], *more, *describe_suspected(suspected)]
        raise AnalyticsError("\n  ".join([f"{source.name} does not fit the study:", *lines]))
    notes = [*rows.notes, *(note for reader in readers.values() for note in _code_notes(reader)), *derived_notes]
    if source.kind not in STATISTICAL_KINDS:
        notes += [note for name in rows.names for note in _unmatched(readers[name], choices.missing.get(name, ()))]
    return SiteRows(frame, kept, tuple(notes), suspected)


def read_unchecked(source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs) -> SiteRows:
    """Like `read_rows`, for a table that need not fit the plan. It is for comparisons only, never for queries."""
    return SiteRows(*_frame(plan, *read_columns(source, plan, choices, read_as), choices), ())


def _frame(plan: Plan, rows: Rows, readers: Mapping[str, Reader], choices: Choices) -> tuple[Frame, NDArray[np.bool_]]:
    frame = Frame(
        rows.count,
        {name: reader.values for name, reader in readers.items() if isinstance(reader, NumberReader)},
        {name: reader.values for name, reader in readers.items() if isinstance(reader, LevelReader)},
    )
    return with_drops(plan, frame, choices)


def with_drops(plan: Plan, frame: Frame, choices: Choices) -> tuple[Frame, NDArray[np.bool_]]:
    """The frame with its derived columns, and the rows that the owner did not drop."""
    frame, kept = with_derived(plan, frame, choices.omit), np.ones(frame.rows, np.bool_)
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
        if isinstance(reader, NumberReader) and not isinstance(reader, DateReader | IdentifierReader):
            confirmed = [number for text in choices.real.get(name, ()) if (number := as_number(text)) is not None]
            real = {*confirmed, *read_as.real_in(name)}
            codes += find_missing_codes(name, reader.values, real=real, labelled=reader.nonresponses)
    return tuple(codes)


def describe_suspected(codes: Sequence[SuspectedCode]) -> list[str]:
    """One message for all codes, or none. A study's options need a name that has `=` in backticks."""
    quoted = [replace(code, column=f"`{code.column}`") if "=" in code.column else code for code in codes]
    return [describe_codes(quoted)] if codes else []


def open_columns(source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs) -> Rows:
    """Open the columns that are neither derived nor omitted. Raises `TableError` and `AnalyticsError`."""
    for name in (*choices.missing, *choices.real, *choices.omit, *choices.drop_incomplete, *choices.drop_undeclared):
        plan.column(name)
    if names := [name for name in (*choices.missing, *choices.real) if plan.columns[name].expression]:
        raise AnalyticsError(f"{names[0]} is derived, so it has no missing codes: name those of its inputs")
    stored = {name: column for name, column in plan.columns.items() if not column.expression}
    wanted = [name for name in stored if name not in choices.omit]
    texts = {
        name: (*column.levels, *(code for code in column.missing if as_number(code) is not None))
        for name, column in stored.items()
        if isinstance(column, CategoricalColumn)
    }
    checkboxes = [name for name in texts if plan.categorical(name).checkbox]
    texts |= dict.fromkeys(checkboxes, UNKNOWN_MARKERS)
    texts |= {name: () for name in stored if is_identifier(stored[name])}
    if source.kind in STATISTICAL_KINDS:
        # Only the file's reader sees both the codes and their labels.
        read_as = with_missing_codes(source, read_as, choices)
    if names := list(match_names(checkboxes, [name for name, _ in read_as.missing]).values()):
        raise AnalyticsError(
            f"{names[0]} is a checkbox, in which this missing code would count as no. Remove the option, and correct "
            f"those cells or pass {option('--drop-undeclared', names[0])}"
        )
    missing = {name: plan.columns[name].missing for name in texts}
    rows = open_rows(source, columns=wanted, texts=texts, missing=missing, only=True, read_as=read_as)
    require_readable(rows, source)
    return rows


def read_columns(source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs) -> tuple[Rows, dict[str, Reader]]:
    """Read the columns that are not derived, without judging them. An absent column is all missing."""
    rows = open_columns(source, plan, choices, read_as)
    stored = {name: column for name, column in plan.columns.items() if not column.expression}
    readers: dict[str, Reader] = {}
    legacy: Legacy = "study" if read_as.is_legacy else None
    for name, column in stored.items():
        codes = (*column.missing, *choices.missing.get(name, ()))
        if isinstance(column, NumericColumn):
            labelled, is_rounded = rows.nonresponses.get(name, ()), name in rows.rounded
            kind = DateReader if column.date else IdentifierReader if column.identifier else NumberReader
            readers[name] = kind(name, column, codes, rows.count, labelled, legacy, is_rounded=is_rounded)
        else:
            readers[name] = LevelReader(name, column, codes, rows.count, rows.value_labels.get(name, {}), legacy)
    start = 0
    for batch in rows.batches:
        if start + len(batch.rows) <= rows.count:
            for name in rows.names:
                readers[name].add(batch.cells.column(name), batch.rows, start)
        start += len(batch.rows)
    if start > rows.count:
        raise AnalyticsError(f"{source.name} changed while it was read: try again")
    # The first pass also counts lines of blanks.
    for reader in readers.values():
        reader.finish(start)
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


def describe_absent(name: str, source: TableSource, plan: Plan) -> str:
    """What to do about a column that the table lacks."""
    similar = closest(name, [other for other in column_names(source) if other not in plan.columns])
    rename = f"If it is {similar!r}, rename that" if similar else "Add it"
    return f"{name}: there is no such column. {rename}, or pass {option('--omit', name)} to take part without it"


def _levels(texts: Sequence[str]) -> str:
    return ("level " if len(texts) == 1 else "levels ") + listed(text[:_SHOWN_CHARACTERS_MAX] for text in texts)


def _code_notes(reader: Reader) -> list[str]:
    notes = [
        f"{reader.name}: {code!r} is read as missing in {rows_text(rows)}" for code, rows in (+reader.coded).items()
    ]
    if isinstance(reader, LevelReader) and reader.respelled:
        notes.append(
            f"{reader.name}: {listed(reader.respelled)} in your table is read as {listed(reader.respelled.values())}"
        )
    return notes + (reader.checkbox_notes() if isinstance(reader, LevelReader) else [])


def _unmatched(reader: Reader, codes: Sequence[str]) -> list[str]:
    """The plan may have a site's code too, in another spelling."""
    matched = list(+reader.coded)
    names = Matcher(matched).spellings(codes)
    return [
        describe_unmatched(reader.name, code) for code, name in zip(codes, names, strict=True) if name not in matched
    ]


def rows_text(rows: int) -> str:
    """Such as `1 row` or `1,200 rows`."""
    return "1 row" if rows == 1 else f"{rows:,} rows"
