"""Collects the cells of each kind of column, and words their problems, which only the data owner may see."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.analytics.data.choices import remedy
from node.analytics.data.dates import day_numbers, placeholder_problem
from node.analytics.data.other_level import describe_others, is_missing_code, takes_others
from node.analytics.data.persons import IdSpellings, identifier_keys
from node.analytics.data.values import (
    DIGIT_LEVELS_MAX,
    is_marker,
    number_text,
    off_grid,
)
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.level_texts import OTHER, as_r_value
from node.analytics.spec.names import LISTED_MAX, listed, option
from node.analytics.spec.plan import CategoricalColumn, NumericColumn
from node.analytics.spec.plan_columns import LEVELS_MAX
from node.analytics.sums.frame import MISSING_CODE
from node.base.messages import Message
from node.tables import (
    as_text,
    is_customary_code,
    plain,
)
from node.tables.checkboxes import NOTED_ROWS_MIN, UNDECLARED, Marks, count_marks, is_checkbox, ticks
from node.tables.matcher import NO_CODE, Legacy, Matcher, cell_texts, differing_in_zeros, without_point_zero
from node.tables.numbers import parse_coded_numbers
from node.tables.typed import widened
from node.tables.value_labels import is_nonresponse, why_coded_differently

UNDECLARED_CODE = -2
_SHOWN_CHARACTERS_MAX = 40
_CHUNK_ROWS = 1 << 14
"""The indices of so many distinct values fit in int16."""
_AMEND = Message.of("{lepton study amend} --data FILE")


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
                Message.error(
                    "not-a-number",
                    "{column}: {value!r} in row {row} is not a number. Correct it, or if it means missing, pass "
                    "{missing}",
                    column=self.name,
                    value=text[:_SHOWN_CHARACTERS_MAX],
                    row=row,
                    missing=remedy("missing", self.name, text),
                )
            )
        if self.first_off_grid is not None:
            row, number = self.first_off_grid
            problems.append(
                Message.error(
                    "off-resolution",
                    "{column}: {value} in row {row} does not fit the resolution {resolution:g}. To change the "
                    "resolution, run: {amend}\n    Without a copy of the table, edit it in the file of "
                    "{lepton study show} --out FILE, and run: {lepton study amend} --file FILE",
                    column=self.name,
                    value=number_text(number),
                    row=row,
                    resolution=self.column.resolution,
                    amend=_AMEND,
                )
            )
        return problems


class IdentifierReader(NumberReader):
    """Collects a column of ids, as keys that can only be compared."""

    @cached_property
    def spellings(self) -> IdSpellings:
        return IdSpellings()

    def add(self, stored: Any, rows: NDArray[np.int64], start: int) -> None:
        cells = plain(stored)
        self.values[start : start + len(rows)] = identifier_keys(cells, self._codes, self.coded)
        self.spellings.add(cells)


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
            Message.error(
                "not-a-date",
                "{column}: {value!r} in row {row} is not a date such as 2024-01-31. Convert the column with "
                "`{lepton data convert}`, or if it means missing, pass {missing}",
                column=self.name,
                value=text[:_SHOWN_CHARACTERS_MAX],
                row=row,
                missing=remedy("missing", self.name, text),
            )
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
            raise AnalyticsError(
                Message.of("{column} has the type {type}: convert it to text", column=self.name, type=cells.type)
            )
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
        if self.marks.empty and self.marks.unticked:
            return [
                Message.finding("checkbox-ambiguous", "{column}: {doubt}", column=self.name, doubt=self.marks.doubt)
            ]
        if self.column.checkbox:
            notes = [self.marks.assumption, self.marks.doubt] if self.marks.empty else []
            return [f"{self.name}: {note}" for note in notes if note]
        if len(self.column.levels) != 2 or len(self.values) < NOTED_ROWS_MIN or self.coded or self.undeclared:
            return []
        levels = pa.array(self.column.levels).take(pa.array(self.values, mask=self.values < 0))
        return [f"{self.name}: " + UNDECLARED] if is_checkbox(self.name, levels) else []

    def finish(self, rows: int) -> None:
        """Match the values. That needs all of them: 4.10 is not 4.1 in a column that has both."""
        for _, distinct in self._chunks:
            self._matcher.observe(filter(None, cell_texts(distinct, self._legacy)))
        for part, distinct in self._chunks:
            texts = [text or "" for text in cell_texts(distinct, self._legacy)]
            counts = np.bincount(self.values[part]).tolist()
            codes = map(self._count, texts, self._matcher.spellings(texts), counts, strict=False)
            self.values[part] = np.array([*codes, MISSING_CODE], np.int16)[self.values[part]]
        self.values, self._chunks = self.values[:rows], []

    def _count(self, text: str, name: str, rows: int) -> int:
        """Take note of a value that is read as `name`, and return its code."""
        if name in self._codes:
            self.coded[name] += rows
            return MISSING_CODE
        if name in self.column.levels:
            is_respelled = name not in (text, without_point_zero(text)) and self._matcher.is_respelled(text, name)
            if is_respelled or as_r_value(text) != as_r_value(name):
                self.respelled[text] = name
            return self.column.levels.index(name)
        if text in self.undeclared or len(self.undeclared) <= LEVELS_MAX:
            self.undeclared[text] += rows
        return UNDECLARED_CODE

    def other_notes(self, k: int) -> list[str]:
        """What the owner should know about the values that are read as `(other)`."""
        if not (takes_others(self.column) and self.undeclared):
            return []
        counts = np.bincount(self.values[self.values >= 0], minlength=len(self.column.levels)).tolist()
        declared = {level: rows for level, rows in zip(self.column.levels, counts, strict=True) if level != OTHER}
        return [describe_others(self.name, self.undeclared, declared, k)]

    def coding_problem(self) -> str:
        """What to do if the values are probably other names for the levels, such as 1 and 2 for male and female."""
        name, levels = self.name, self.column.levels
        why = why_coded_differently(name, levels, self.undeclared, is_labelled=bool(self.labels))
        if not why or (self.values >= 0).any():
            return ""
        return Message.error(
            "levels-coded-differently",
            "{column}: none of your {values} is in the study, which has {levels}; {why}. Recode them with "
            "`{lepton data convert}`, or pass {omit} to take part without the column. Only if they are different "
            "categories, run: {amend}",
            column=name,
            values=_levels(list(self.undeclared)),
            levels=listed(levels),
            why=why,
            omit=remedy("omit", name),
            amend=_add_levels(name, ["LEVEL"]),
        )

    def problems(self, k: int) -> list[str]:
        if problem := self.coding_problem():
            return [problem]
        name, problems = self.name, []
        # "unknown" in a CSV file may be a level too, and the advice covers both.
        codes = [text for text in self.undeclared if means_missing(text, self.column, is_labelled=True)]
        common = [text for text, rows in self.undeclared.items() if rows >= k and text not in codes]
        rare = [text for text, rows in self.undeclared.items() if rows < k and text not in codes]
        if takes_others(self.column):
            codes = [text for text in self.undeclared if is_missing_code(text, self.column.levels)]
        if codes:
            options = Message(" ").join(remedy("missing", name, code) for code in codes)
            problems.append(
                Message.error(
                    "undeclared-codes",
                    "{column}: undeclared {values}. For a missing value, pass {missing}; for a level, run: {amend}",
                    column=name,
                    values=_levels(codes),
                    missing=options,
                    amend=_add_levels(name, codes[:1]),
                )
            )
        if differing_in_zeros([*common, *rare], self.column.levels):
            problems.append(
                Message.error(
                    "levels-differ-in-zeros",
                    "{column}: some values differ from a level only in leading zeros or trailing zeros, which "
                    "spreadsheets remove. If they are that level, export the column again as text",
                    column=name,
                )
            )
        if takes_others(self.column):
            return problems
        rare_options = Message.note(
            "drop-or-omit",
            "pass {missing} to read that as missing and keep it private, {drop_undeclared} to drop those rows, or "
            "{omit} to take part without the column",
            missing=_as_missing(name, [*common, *rare]),
            drop_undeclared=remedy("drop_undeclared", name),
            omit=remedy("omit", name),
        )
        if are_counts(self.column, {text: self.undeclared[text] for text in (*common, *rare)}, k):
            problems.append(
                Message.error(
                    "undeclared-counts",
                    "{column}: undeclared {values}; the study has {levels}. To make the column numeric, run: "
                    "{amend}. Or {otherwise}",
                    column=name,
                    values=_levels([*common, *rare]),
                    levels=listed(self.column.levels),
                    amend=Message.of("{lepton study amend} {numeric}", numeric=option("--numeric", name)),
                    otherwise=rare_options,
                )
            )
            return problems
        if common:
            problems.append(
                Message.error(
                    "undeclared-levels",
                    "{column}: undeclared {values}; the study has {levels}. Recode other spellings with "
                    "`{lepton data convert}`. To add new levels, run: {amend}. Or pass {missing} to read that as "
                    "missing and keep it private, or {omit} to take part without the column",
                    column=name,
                    values=_levels(common),
                    levels=listed(self.column.levels),
                    # An approver on a laptop may have no copy of the table.
                    amend=_add_levels(name, common) if len(common) <= LISTED_MAX else _AMEND,
                    missing=_as_missing(name, common),
                    omit=remedy("omit", name),
                )
            )
        if rare:
            problems.append(
                Message.error(
                    "undeclared-rare-levels",
                    "{column}: undeclared {values}, with fewer than {k} rows here. Levels are public, so add only "
                    "standard categories: {amend}\n    Or {otherwise}",
                    column=name,
                    values=_levels(rare),
                    k=k,
                    amend=_add_levels(name, rare[:LISTED_MAX]),
                    otherwise=rare_options,
                )
            )
        return problems


Reader = NumberReader | LevelReader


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


def _levels(texts: Sequence[str]) -> str:
    values = listed(text[:_SHOWN_CHARACTERS_MAX] for text in texts)
    if len(texts) == 1:
        return Message.note("one-level", "level {values}", values=values)
    return Message.note("several-levels", "levels {values}", values=values)


def _as_missing(column: str, texts: Sequence[str]) -> str:
    """The options that leave the study's levels, and so the meaning of an outcome, as they are."""
    if len(texts) > LISTED_MAX:
        return Message.option(option("--missing", column, "VALUE"))
    return Message(" ").join(remedy("missing", column, text) for text in texts)


def _add_levels(column: str, levels: Sequence[str]) -> str:
    options = " ".join(option("--level", column, level) for level in levels)
    return Message.of("{lepton study amend} {options}", options=options)
