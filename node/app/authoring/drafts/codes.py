"""Finds the missing-value codes and Excel serial dates in the table from which a job is drafted."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import pyarrow.compute as pc

from node.app.authoring.drafts.columns import Input
from node.app.text.units import counted
from node.base.messages import Message
from node.base.table_formats import STATISTICAL_KINDS
from node.base.text import unsafe_character
from node.tables import ReadAs, SuspectedCode, find_missing_codes, plain, typed
from node.tables.compact_dates import placeholder_dates
from node.tables.declared_codes import without_codes
from node.tables.drafting import CATEGORIES_MAX
from node.tables.excel_dates import why_serial_dates
from node.tables.missing_codes import find_codes_among_words

Codes = tuple[SuspectedCode, ...]


def take_codes(
    table: Any, name: str, type_name: str, read_as: ReadAs, nonresponses: Mapping[float, str]
) -> tuple[Any, Codes]:
    """Return the table with nulls for one column's suspected codes, and those codes. See `Rows.nonresponses`."""
    cells, real = plain(table[name].combine_chunks()), read_as.real_in(name)
    codes: Codes = ()
    labels: dict[float, str] = {}
    if type_name != "string":
        codes = find_missing_codes(name, _numbers(cells), real=real, labelled=nonresponses)
    elif pc.count_distinct(cells).as_py() <= CATEGORIES_MAX:
        counts = {entry["values"]: entry["counts"] for entry in pc.value_counts(cells.drop_null()).to_pylist()}
        codes = find_codes_among_words(name, counts, real=real)
        labels = {code: label for code, label in nonresponses.items() if label in counts and code not in real}
        codes += tuple(
            SuspectedCode(name, int(code) if code % 1 == 0 else code, counts[label], label)
            for code, label in labels.items()
        )
    if not codes:
        return table, ()
    cleaned = without_codes(cells, [*(str(code.value) for code in codes), *labels.values()])
    return table.set_column(table.column_names.index(name), name, cleaned), codes


def with_codes(column: Input, codes: Codes) -> Input:
    """The entry with the codes in its `missing` list."""
    if not codes:
        return column
    rows = {_category_name(code) if column.kind == "categorical" else code.value: code.rows for code in codes}
    remarks = (
        Message.of("{value} probably means missing: it is in {rows}", value=value, rows=counted(count, "row"))
        for value, count in rows.items()
    )
    missing = () if column.kind == "date" else (*column.missing, *rows)
    return replace(column, missing=missing, remarks=(*remarks, *column.remarks))


def _category_name(code: SuspectedCode) -> str:
    """Categories are matched by label, and the same code may be a real category in another member's file."""
    return code.label if code.label and not unsafe_character(code.label) else str(code.value)


def code_notes(codes: Sequence[SuspectedCode]) -> list[str]:
    """Tell the proposer what the draft treats as missing, and how to undo it."""
    if not codes:
        return []
    options = Message(" ").join(Message.remedy("real", f"{code.column}={code.value}") for code in codes)
    listed = Message(", ").join(
        Message.of("{value} in {column} ({rows})", value=code.value, column=code.column, rows=counted(code.rows, "row"))
        for code in codes
    )
    template = "treated as missing-value codes: {codes}. For any that is a real value, draft again with {options}"
    return [Message.finding("draft-missing-codes", template, codes=listed, options=options)]


def with_date_warnings(inputs: Sequence[Input], table: Any, file_kind: str) -> tuple[list[Input], list[str]]:
    """Return the inputs, with remarks on serial dates and placeholder dates, and a note for each remark."""
    checked, notes = [], []
    for column in inputs:
        remarks = []
        if column.kind in ("numeric", "date") and column.name in table.column_names:
            cells = plain(table[column.name].combine_chunks())
            is_date = column.kind == "date"
            remarks = placeholder_dates(column.name, cells) if is_date else _serials(column.name, cells, file_kind)
        notes += [
            Message.finding("draft-dates", "column {column} {remark}", column=column.name, remark=remark)
            for remark in remarks
        ]
        checked.append(replace(column, remarks=(*remarks, *column.remarks)))
    return checked, notes


def _serials(name: str, cells: Any, file_kind: str) -> list[str]:
    if not (evidence := why_serial_dates(name, cells)):
        return []
    advice = Message.of("draft again with {option}", option=Message.remedy("read_as", f"excel-date={name}"))
    if file_kind in STATISTICAL_KINDS:
        return [
            Message.of(
                "looks like day counts. Stata and SAS count from 1960: give the variable a date format, and "
                "save the file again. If they came from Excel ({evidence}), {advice}",
                evidence=evidence,
                advice=advice,
            )
        ]
    return [Message.of("looks like Excel serial dates ({evidence}). If so, {advice}", evidence=evidence, advice=advice)]


def _numbers(cells: Any) -> Any:
    return typed("number", cells)[0].to_numpy(zero_copy_only=False)
