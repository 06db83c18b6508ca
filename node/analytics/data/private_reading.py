"""Reads a site's table for a private study. A cell is read on its own, and one that doesn't fit the plan is missing.

The other studies infer a column's notation from all its cells, so one row could change how the others are read. The
notes and problems quote values, and are for the data owner only.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.analytics.data.choices import Choices, remedy
from node.analytics.data.column_readers import UNDECLARED_CODE
from node.analytics.data.dates import day_numbers, placeholder_problem
from node.analytics.data.private_rows import without_infinities
from node.analytics.data.reading import (
    SiteRows,
    describe_absent,
    describe_empty,
    describe_misfit,
    describe_suspected,
    open_columns,
    rows_text,
    with_drops,
)
from node.analytics.data.values import is_marker
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.names import listed, option
from node.analytics.spec.plan import CategoricalColumn, NumericColumn, Plan
from node.analytics.sums.frame import MISSING_CODE, Frame
from node.base.messages import Message
from node.base.read_hints import DOUBTFUL
from node.tables import MISSING_MARKERS, Rows, TableSource, as_text, find_missing_codes, plain
from node.tables.checkboxes import ticks
from node.tables.iso_dates import to_iso_cellwise
from node.tables.matcher import NO_CODE, Matcher, cell_texts, find_codes
from node.tables.persons import EXACT_ID_MAX, canonical_id
from node.tables.read_as import ReadAs
from node.tables.typed import typed, widened

_TEXTS_MAX: Final = 1_000
_SHOWN_CHARACTERS_MAX: Final = 40

Values = NDArray[np.float64] | NDArray[np.int16]


class _Reader(ABC):
    """Converts one column's batches, and counts the cells that don't fit."""

    def __init__(self, name: str, codes: Sequence[str]) -> None:
        self.name, self.codes = name, codes
        self.unfit_rows = 0
        self.unfit: Counter[str] = Counter()
        """The rows with each of the first `_TEXTS_MAX` such texts."""

    @abstractmethod
    def convert(self, stored: Any) -> Values:
        """The values of a batch."""

    @property
    @abstractmethod
    def advice(self) -> str:
        """What may make the other cells fit."""

    def _count_unfit(self, text: str, rows: int) -> None:
        self.unfit_rows += rows
        if len(self.unfit) < _TEXTS_MAX or text in self.unfit:
            self.unfit[text] += rows

    def _count_invalid(self, cells: Any) -> None:
        for entry in pc.value_counts(as_text(cells)).to_pylist() if len(cells) else ():
            if entry["values"] not in MISSING_MARKERS:
                self._count_unfit(entry["values"] or str(cells.type), entry["counts"])


class _Numbers(_Reader):
    def __init__(self, name: str, codes: Sequence[str], *, is_rounded: bool) -> None:
        super().__init__(name, codes)
        self._is_rounded = is_rounded

    def convert(self, stored: Any) -> Values:
        cells = digits = widened(stored)
        if pa.types.is_string(cells.type):
            lower = pc.utf8_lower(cells)
            digits = pc.if_else(pc.equal(lower, "true"), "1", pc.if_else(pc.equal(lower, "false"), "0", cells))
        elif pa.types.is_boolean(cells.type):
            cells = digits = cells.cast(pa.int8())
        parsed, is_invalid = (each.to_numpy(zero_copy_only=False) for each in typed("number", digits))
        is_coded = find_codes(digits, parsed, self.codes, pa.float32() if self._is_rounded else stored.type) != NO_CODE
        self._count_invalid(cells.filter(is_invalid & ~is_coded))
        return np.asarray(np.where(is_coded, np.nan, parsed + 0.0))

    @property
    def advice(self) -> str:
        return Message.note(
            "choose-decimal-mark",
            "For numbers such as 1,5 or 1,234.5, pass {--read-as decimal-comma} or {--read-as decimal-point}",
        )


class _Dates(_Reader):
    def __init__(self, name: str, codes: Sequence[str], *, day_first: bool | None) -> None:
        super().__init__(name, codes)
        self._day_first = day_first

    def convert(self, stored: Any) -> Values:
        cells = dates = plain(stored)
        if pa.types.is_string(cells.type):
            cells = pc.if_else(pc.is_in(cells, pa.array(self.codes, pa.string())), None, cells)
            dates = to_iso_cellwise(cells, self._day_first)
            dates = pc.replace_substring_regex(dates, "^([0-9]{4}-[0-9]{2}-[0-9]{2})[ T].*", r"\1")
        days, invalid, _ = day_numbers(dates, self.codes)
        self._count_invalid(cells.take(invalid))
        return days

    @property
    def advice(self) -> str:
        return Message.note(
            "choose-date-order", "For dates such as 01/02/2024, pass {--read-as day-first} or {--read-as month-first}"
        )


class _Ids(_Reader):
    """Numbers the ids. Unlike hashes, two persons never share a number."""

    def __init__(self, name: str, codes: Sequence[str]) -> None:
        super().__init__(name, codes)
        self._numbers: dict[str, int] = {}

    def convert(self, stored: Any) -> Values:
        cells = plain(stored)
        encoded = (cells if pa.types.is_floating(cells.type) else _scalars(cells)).dictionary_encode()
        indices = encoded.indices.fill_null(len(encoded.dictionary)).to_numpy()
        exact_max, numbers = EXACT_ID_MAX.get(stored.type, 0), np.full(len(encoded.dictionary) + 1, np.nan)
        for at, (value, rows) in enumerate(zip(encoded.dictionary.to_pylist(), np.bincount(indices), strict=False)):
            try:
                if (id_ := canonical_id(value, exact_max)) not in self.codes:
                    numbers[at] = self._numbers.setdefault(id_, len(self._numbers))
            except ValueError:
                if not is_marker(str(value)):
                    self._count_unfit(str(value), int(rows))
        return np.asarray(numbers[indices])

    @property
    def advice(self) -> str:
        return "Export long ids as text, because a floating-point number may have lost digits"

    def similar(self) -> list[str]:
        """The first two ids, if any, that may be spellings of one: 007 and 7, or a1 and A1."""
        seen: dict[str, str] = {}
        pairs = ([seen.setdefault(id_.casefold().lstrip("+0"), id_), id_] for id_ in self._numbers)
        return next((pair for pair in pairs if pair[0] != pair[1]), [])


class _Levels(_Reader):
    def __init__(self, name: str, codes: Sequence[str], column: CategoricalColumn) -> None:
        super().__init__(name, codes)
        self._column, self._matcher = column, Matcher(column.levels, codes)
        self.marks: Counter[str] = Counter()
        """The rows with each mark of a checkbox."""

    def convert(self, stored: Any) -> Values:
        encoded = _scalars(plain(stored)).dictionary_encode()
        distinct = encoded.dictionary
        if pa.types.is_binary(distinct.type) or pa.types.is_fixed_size_binary(distinct.type):
            # Arrow converts all to text or none.
            distinct = pa.array([raw.decode(errors="replace") for raw in distinct.to_pylist()], pa.string())
        texts = [*cell_texts(distinct), None]
        indices = encoded.indices.fill_null(len(texts) - 1).to_numpy()
        rows = np.bincount(indices, minlength=len(texts)).tolist()
        return np.asarray(np.array(list(map(self._code, texts, rows, strict=True)), np.int16)[indices])

    def _code(self, text: str | None, rows: int) -> int:
        levels, text = self._column.levels, text or ""
        name = self._matcher.spelling(text)
        if name in self.codes:
            return MISSING_CODE
        if self._column.checkbox and (is_ticked := _tick(text)) is not None:
            self.marks[text] += rows * is_ticked
            return int(is_ticked != bool(_tick(levels[0])))
        if name in levels:
            return levels.index(name)
        if not text or is_marker(text):
            return MISSING_CODE
        self._count_unfit(text, rows)
        return UNDECLARED_CODE

    @property
    def advice(self) -> str:
        return Message.of(
            "To drop these rows from the study, pass {drop_undeclared}. The study has the levels {levels}. Recode "
            "other spellings with `{lepton data convert}`, or add a public level with: {lepton study amend} {level}",
            drop_undeclared=remedy("drop_undeclared", self.name),
            levels=listed(self._column.levels),
            level=option("--level", self.name, "LEVEL"),
        )


def read_private(source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs) -> SiteRows:
    """The plan's columns. Doubtful cells only cause warnings, because a proposer could aim a stop at one row.

    Raises `TableError` and `AnalyticsError` for the file's structure, but not for a value.
    """
    if plan.unit in choices.omit:
        raise AnalyticsError(
            Message.of("{unit} identifies the persons whom the study protects, so it cannot be omitted", unit=plan.unit)
        )
    rows = open_columns(source, plan, choices, replace(read_as, is_cellwise=True, is_legacy=False))
    stored = [name for name, column in plan.columns.items() if not column.expression]
    if absent := [
        describe_absent(name, source, plan, read_as) for name in stored if name not in (*rows.names, *choices.omit)
    ]:
        raise AnalyticsError(describe_misfit(source, absent))
    readers = {name: _reader(name, plan, choices, read_as, rows) for name in rows.names}
    frame = _read(source, plan, rows, readers)
    frame, kept = with_drops(plan, frame, choices)
    for codes in frame.codes.values():
        codes[codes == UNDECLARED_CODE] = MISSING_CODE
    frame = without_infinities(frame, [name for name in plan.columns if name not in stored])

    doubts = [doubt for reader in readers.values() for doubt in _doubts(reader, frame, choices, read_as, rows)]
    # The largest come first, because a long list of notes is cut off.
    doubts.sort(key=lambda doubt: -doubt[0])
    warnings = [Message.finding(DOUBTFUL, "doubtful cells: {doubt}", doubt=text) for _, text in doubts]
    return SiteRows(frame, kept, (*warnings, *rows.notes, *_notes(plan, frame, readers, choices)))


def _reader(name: str, plan: Plan, choices: Choices, read_as: ReadAs, rows: Rows) -> _Reader:
    column = plan.columns[name]
    codes = (*column.missing, *choices.missing.get(name, ()))
    if isinstance(column, CategoricalColumn):
        return _Levels(name, codes, column)
    if column.date:
        return _Dates(name, codes, day_first=read_as.day_first)
    return _Ids(name, codes) if column.identifier else _Numbers(name, codes, is_rounded=name in rows.rounded)


def _read(source: TableSource, plan: Plan, rows: Rows, readers: dict[str, _Reader]) -> Frame:
    """The columns that are not derived. An omitted one is all missing."""
    stored = {name: column for name, column in plan.columns.items() if not column.expression}
    numbers = {name: np.full(rows.count, np.nan) for name in stored if isinstance(stored[name], NumericColumn)}
    codes = {name: np.full(rows.count, MISSING_CODE, np.int16) for name in stored if name not in numbers}
    start = 0
    for batch in rows.batches:
        if (end := start + len(batch.rows)) > rows.count:
            raise AnalyticsError(Message.of("{file} changed while it was read: try again", file=source.name))
        for name, reader in readers.items():
            (numbers if name in numbers else codes)[name][start:end] = reader.convert(batch.cells.column(name))
        start = end
    # The first pass also counts lines of blanks.
    return Frame(rows.count, numbers, codes).take(slice(start))


def _doubts(reader: _Reader, frame: Frame, choices: Choices, read_as: ReadAs, rows: Rows) -> list[tuple[int, str]]:
    """What may be misread in a column, each with the number of rows."""
    name, doubts = reader.name, []
    if reader.unfit_rows and name not in choices.drop_undeclared:
        texts = [text for text, _ in reader.unfit.most_common(3)]
        text = Message.note(
            "values-unfit",
            "{column}: values such as {values} don't fit the study, and count as missing in {rows}. If they are "
            "missing, pass {missing}. {advice}",
            column=name,
            values=listed(text[:_SHOWN_CHARACTERS_MAX] for text in texts),
            rows=rows_text(reader.unfit_rows),
            missing=remedy("missing", name, texts[0]),
            advice=reader.advice,
        )
        doubts.append((reader.unfit_rows, text))
    if isinstance(reader, _Numbers):
        real = {*read_as.real_in(name), *(as_number(text) for text in choices.real.get(name, ()))}
        known, labelled = {number for number in real if number is not None}, rows.nonresponses.get(name, ())
        for code in find_missing_codes(name, frame.numbers[name], real=known, labelled=labelled):
            doubts += [(code.rows, text) for text in describe_suspected([code])]
    if isinstance(reader, _Dates):
        doubts += [(0, text) for text in placeholder_problem(name, frame.numbers[name])]
    if isinstance(reader, _Levels) and (marks := list(+reader.marks)):
        is_doubtful = ticks(pa.array(marks))[1].to_pylist()
        if crosses := [mark for mark, is_cross in zip(marks, is_doubtful, strict=True) if is_cross]:
            text = Message.of(
                "{name}: {marks} counts as yes, beside check marks. Recode it with `{lepton data convert}`",
                name=name,
                marks=listed(crosses),
            )
            crossed = sum(reader.marks[mark] for mark in crosses)
            doubts.append((min(crossed, reader.marks.total() - crossed), text))
    return doubts


def _notes(plan: Plan, frame: Frame, readers: dict[str, _Reader], choices: Choices) -> list[str]:
    notes = []
    for name, values in frame.numbers.items():
        low, high = plan.numeric(name).range or (-np.inf, np.inf)
        if outside := int(np.count_nonzero((values < low) | (values > high))):
            notes.append(
                Message.finding(
                    "study-clips-values",
                    "{column}: {rows} outside the range {low:g} to {high:g}, to which means and models clip",
                    column=name,
                    rows=rows_text(outside),
                    low=low,
                    high=high,
                )
            )
    if empty := [name for name in plan.columns if name not in choices.omit and not frame.present(name).any()]:
        notes.append(describe_empty(empty))
    if isinstance(ids := readers.get(plan.unit or ""), _Ids):
        if unknown := int(np.count_nonzero(~frame.present(ids.name))):
            notes.append(
                Message.finding(
                    "rows-without-id",
                    "{column}: no query uses the {rows} without an id",
                    column=ids.name,
                    rows=rows_text(unknown),
                )
            )
        if similar := ids.similar():
            notes.append(
                Message.finding(
                    "similar-ids",
                    "{column}: {ids} count as two persons. If they are one, write them alike, or ε does not cover "
                    "that person",
                    column=ids.name,
                    ids=listed(similar),
                )
            )
    return notes


def _scalars(cells: Any) -> Any:
    """Cells whose distinct values Arrow can find and Python can hold."""
    return as_text(cells) if pa.types.is_nested(cells.type) or pa.types.is_temporal(cells.type) else cells


def _tick(text: str) -> bool | None:
    """Whether a checkbox with this text says yes; None if it is no mark."""
    is_ticked: bool | None = ticks(pa.array([text]))[0][0].as_py()
    return is_ticked
