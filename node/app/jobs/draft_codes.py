"""Finds the missing-value codes and Excel serial dates in the table from which a job is drafted."""

import shlex
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pyarrow.compute as pc

from node.app.common.units import counted
from node.app.jobs.draft_columns import Input
from node.tables import ReadAs, SuspectedCode, find_missing_codes, plain, typed
from node.tables.declared_codes import without_codes
from node.tables.drafting import CATEGORIES_MAX
from node.tables.excel_dates import why_serial_dates
from node.tables.missing_codes import find_codes_among_words

Codes = tuple[SuspectedCode, ...]


def take_codes(table: Any, name: str, type_name: str, read_as: ReadAs) -> tuple[Any, Codes]:
    """Return the table with nulls for one column's suspected codes, and those codes."""
    cells, real = plain(table[name].combine_chunks()), read_as.real_in(name)
    codes: Codes = ()
    if type_name != "string":
        codes = find_missing_codes(name, _numbers(cells), real=real)
    elif pc.count_distinct(cells).as_py() <= CATEGORIES_MAX:
        counts = {entry["values"]: entry["counts"] for entry in pc.value_counts(cells.drop_null()).to_pylist()}
        codes = find_codes_among_words(name, counts, real=real)
    if not codes:
        return table, ()
    cleaned = without_codes(cells, [str(code.value) for code in codes])
    return table.set_column(table.column_names.index(name), name, cleaned), codes


def with_codes(column: Input, codes: Codes) -> Input:
    """The entry with the codes in its `missing` list."""
    if not codes:
        return column
    remarks = (f"{code.value} probably means missing: it is in {counted(code.rows, 'row')}" for code in codes)
    values = (str(code.value) if column.kind == "categorical" else code.value for code in codes)
    return replace(column, missing=(*column.missing, *values), remarks=(*remarks, *column.remarks))


def code_notes(codes: Sequence[SuspectedCode]) -> list[str]:
    """Tell the proposer what the draft treats as missing, and how to undo it."""
    if not codes:
        return []
    options = shlex.join(word for code in codes for word in ("--real", f"{code.column}={code.value}"))
    listed = ", ".join(f"{code.value} in {code.column} ({counted(code.rows, 'row')})" for code in codes)
    return [f"treated as missing-value codes: {listed}. For any that is a real value, draft again with {options}"]


def with_date_warnings(inputs: Sequence[Input], table: Any) -> tuple[list[Input], list[str]]:
    """Return the inputs, with a remark on each that looks like Excel serial dates, and a note for each remark."""
    checked, notes = [], []
    for column in inputs:
        remarks = []
        if column.kind == "numeric" and column.name in table.column_names:
            cells = plain(table[column.name].combine_chunks())
            if evidence := why_serial_dates(column.name, _numbers(cells)):
                option = shlex.quote(f"excel-date={column.name}")
                remarks = [f"looks like Excel serial dates ({evidence}). If so, draft again with --read-as {option}"]
        notes += [f"column {column.name} {remark}" for remark in remarks]
        checked.append(replace(column, remarks=(*remarks, *column.remarks)))
    return checked, notes


def _numbers(cells: Any) -> Any:
    return typed("number", cells)[0].to_numpy(zero_copy_only=False)
