"""Reads a site's table against a plan. A value that doesn't fit is an error with a remedy; it never becomes missing.

Messages quote values, so they are for the data owner only.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TypeGuard

import numpy as np
from numpy.typing import NDArray

from node.analytics.data.choices import NO_CHOICES, Choices, remedy
from node.analytics.data.column_readers import (
    UNDECLARED_CODE,
    DateReader,
    IdentifierReader,
    LevelReader,
    NumberReader,
    Reader,
)
from node.analytics.data.computed_columns import with_derived
from node.analytics.data.deriving import check_derived
from node.analytics.data.guesses import declared_code_findings, unconfirmed_numbers
from node.analytics.data.other_level import takes_others
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.level_texts import OTHER
from node.analytics.spec.names import closest, listed
from node.analytics.spec.plan import CategoricalColumn, NumericColumn, Plan, is_identifier
from node.analytics.sums.frame import MISSING_CODE, Frame
from node.base.messages import Message
from node.base.read_hints import layout_warnings
from node.base.table_formats import STATISTICAL_KINDS
from node.tables import (
    Rows,
    SuspectedCode,
    TableSource,
    column_names,
    describe_codes,
    find_missing_codes,
    open_rows,
)
from node.tables.checkboxes import UNKNOWN_MARKERS
from node.tables.column_hints import describe_unmatched
from node.tables.matcher import Legacy, Matcher
from node.tables.matching import match_names
from node.tables.raw import Numbers
from node.tables.read_as import AUTO_DETECT, ReadAs

PROBLEMS_MAX = 20


@dataclass(frozen=True, slots=True)
class SiteRows:
    """A site's table."""

    frame: Frame
    """Every row that was read."""
    kept: NDArray[np.bool_]
    """The rows that the owner did not drop."""
    notes: tuple[str, ...]
    suspected: tuple[SuspectedCode, ...] = ()
    """Missing codes that are neither declared nor confirmed as real. `frame` has them as values."""
    numbers: Numbers | None = None
    """Each row's number in the table. Only `read_rows` sets it."""


def read_rows(
    source: TableSource, plan: Plan, choices: Choices = NO_CHOICES, read_as: ReadAs = AUTO_DETECT, *, rows_min: int = 0
) -> SiteRows:
    """Read the plan's columns. Raises `TableError`, or `AnalyticsError` with every problem and its remedy.

    The caller uses no row of a table with fewer than `rows_min`, so its cells need not fit.
    """
    rows, readers, numbers = read_columns(source, plan, choices, read_as)
    problems = [
        describe_absent(name, source, plan, read_as) for name in readers if name not in (*rows.names, *choices.omit)
    ]
    if rows.count < rows_min and not problems:
        return SiteRows(*_frame(plan, rows, readers, choices), rows.notes, numbers=numbers)
    for name, reader in readers.items():
        if isinstance(reader, NumberReader) or name not in choices.drop_undeclared:
            problems += reader.problems(plan.k)
    suspected = suspected_codes(readers, choices, read_as)
    frame, kept = _frame(plan, rows, readers, choices)
    derived_problems, derived_notes = check_derived(plan, frame, kept, choices.omit)
    if problems := problems or derived_problems:
        more = [f"and {len(problems) - PROBLEMS_MAX} more"] if len(problems) > PROBLEMS_MAX else []
        # A totals row may be the cause of the problems.
        lines = [*layout_warnings(rows.notes), *problems[:PROBLEMS_MAX], *more, *describe_suspected(suspected)]
        raise AnalyticsError(describe_misfit(source, lines))
    notes = [*rows.notes, *(note for reader in readers.values() for note in _code_notes(reader)), *derived_notes]
    for name, reader in readers.items():
        if isinstance(reader, LevelReader) and name not in choices.drop_undeclared:
            notes += reader.other_notes(plan.k)
    coded = {name: unconfirmed_numbers(own.coded, choices.missing.get(name, ())) for name, own in readers.items()}
    notes += declared_code_findings(coded, {name: own.values for name, own in readers.items() if _is_measured(own)})
    if source.kind not in STATISTICAL_KINDS:
        notes += [note for name in rows.names for note in _unmatched(readers[name], choices.missing.get(name, ()))]
    return SiteRows(frame, kept, tuple(notes), suspected, numbers)


def read_unchecked(source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs) -> SiteRows:
    """Like `read_rows`, for a table that need not fit the plan. It is for comparisons only, never for queries."""
    rows, readers, _ = read_columns(source, plan, choices, read_as)
    return SiteRows(*_frame(plan, rows, readers, choices), ())


def _frame(plan: Plan, rows: Rows, readers: Mapping[str, Reader], choices: Choices) -> tuple[Frame, NDArray[np.bool_]]:
    for name, reader in readers.items():
        if isinstance(reader, LevelReader) and takes_others(reader.column) and name not in choices.drop_undeclared:
            reader.values[reader.values == UNDECLARED_CODE] = reader.column.levels.index(OTHER)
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
        if _is_measured(reader):
            confirmed = [number for text in choices.real.get(name, ()) if (number := as_number(text)) is not None]
            real = {*confirmed, *read_as.real_in(name)}
            codes += find_missing_codes(name, reader.values, real=real, labelled=reader.nonresponses)
    return tuple(codes)


def _is_measured(reader: Reader) -> TypeGuard[NumberReader]:
    return isinstance(reader, NumberReader) and not isinstance(reader, DateReader | IdentifierReader)


def describe_suspected(codes: Sequence[SuspectedCode]) -> list[str]:
    """One message for all codes, or none. A study's options need a name that has `=` in backticks."""
    quoted = [replace(code, column=f"`{code.column}`") if "=" in code.column else code for code in codes]
    return [describe_codes(quoted)] if codes else []


def open_columns(source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs) -> Rows:
    """Open the columns that are neither derived nor omitted. Raises `TableError` and `AnalyticsError`."""
    for name in (*choices.missing, *choices.real, *choices.omit, *choices.drop_incomplete, *choices.drop_undeclared):
        plan.column(name)
    if names := [name for name in (*choices.missing, *choices.real) if plan.columns[name].expression]:
        raise AnalyticsError(
            Message.of("{column} is derived, so it has no missing codes: name those of its inputs", column=names[0])
        )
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
            Message.error(
                "checkbox-with-code",
                "{column} is a checkbox, in which this missing code would count as no. Remove the option, and "
                "correct those cells or pass {drop_undeclared}",
                column=names[0],
                drop_undeclared=remedy("drop_undeclared", names[0]),
            )
        )
    missing = {name: plan.columns[name].missing for name in texts}
    rows = open_rows(
        source, columns=wanted, texts=texts, missing=missing, only=True, for_analysis=True, read_as=read_as
    )
    require_readable(rows, source)
    if rows.unusable and not read_as.is_cellwise:
        raise AnalyticsError(next(iter(rows.unusable.values())))
    # A private study's reading must not depend on the rows, so it only warns.
    return replace(rows, notes=(*rows.notes, *rows.unusable.values()))


def read_columns(
    source: TableSource, plan: Plan, choices: Choices, read_as: ReadAs
) -> tuple[Rows, dict[str, Reader], Numbers]:
    """Read the rows' numbers and the columns that are not derived, without judging them. An absent one is missing."""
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
    numbers = []
    for batch in rows.batches:
        numbers.append(batch.rows)
        if start + len(batch.rows) <= rows.count:
            for name in rows.names:
                readers[name].add(batch.cells.column(name), batch.rows, start)
        start += len(batch.rows)
    if start > rows.count:
        raise AnalyticsError(Message.of("{file} changed while it was read: try again", file=source.name))
    # The first pass also counts lines of blanks.
    for reader in readers.values():
        reader.finish(start)
    return replace(rows, count=start), readers, np.concatenate(numbers)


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
            Message.error(
                "row-unreadable",
                "{file}, row {row} cannot be read ({reason}): fix or delete it",
                file=source.name,
                row=rows.broken.row,
                reason=rows.broken.reason,
            )
        )
    if not rows.count:
        raise AnalyticsError(
            Message.error("table-empty", "{file} has no rows below the header: choose another file", file=source.name)
        )


def describe_misfit(source: TableSource, problems: Sequence[str]) -> Message:
    """The refusal of a table, with a line for each problem."""
    heading = Message.error("table-unfit-for-study", "{file} does not fit the study:", file=source.name)
    return Message("\n  ").join([heading, *problems])


def describe_absent(name: str, source: TableSource, plan: Plan, read_as: ReadAs) -> str:
    """What to do about a column that the table lacks."""
    similar = closest(name, [other for other in column_names(source, read_as) if other not in plan.columns])
    rename = (
        Message.note("rename-column", "If it is {similar!r}, rename that", similar=similar)
        if similar
        else Message.note("add-column", "Add it")
    )
    return Message.error(
        "column-absent",
        "{column}: there is no such column. {advice}, or pass {omit} to take part without it",
        column=name,
        advice=rename,
        omit=remedy("omit", name),
    )


def describe_empty(columns: Sequence[str]) -> str:
    """The finding about columns that the table has, but without any value."""
    return Message.finding(
        "columns-all-missing",
        "every value of {columns} is missing, so models with it use no rows of this site",
        columns=listed(columns),
    )


def _code_notes(reader: Reader) -> list[str]:
    notes = [
        Message.finding(
            "read-as-missing",
            "{column}: {value!r} is read as missing in {rows}",
            column=reader.name,
            value=code,
            rows=rows_text(rows),
        )
        for code, rows in (+reader.coded).items()
    ]
    if isinstance(reader, LevelReader) and reader.respelled:
        notes.append(
            Message.finding(
                "levels-respelled",
                "{column}: {values} in your table is read as {levels}",
                column=reader.name,
                values=listed(reader.respelled),
                levels=listed(reader.respelled.values()),
            )
        )
    if isinstance(reader, IdentifierReader):
        notes += reader.spellings.notes(reader.name, reader.values)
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
    return Message.of("1 row") if rows == 1 else Message.of("{rows:,} rows", rows=rows)
