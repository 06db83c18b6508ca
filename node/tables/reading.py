"""Reads a table of any supported format in batches, from disk or from the vault.

Reading takes two passes: the first infers the format of numbers, dates and missing values, and the second yields the
rows in standard form. Cells stored as text stay text. Rows are numbered from 1, starting below the header. An
unreadable row is reported and skipped, but keeps its number. Memory use is independent of the row count, unless the
caller has the rows kept in memory between the passes.

Doubts about a readable table are findings among `Rows.notes`, and never errors, because approved work must go on. A
command passes those notes to `require_accepted` before it acts.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import Any

import numpy as np
import pyarrow as pa

from node.base.file_limits import COLUMNS_MAX, OversizedError
from node.base.messages import Message
from node.base.read_hints import misread_warning
from node.base.table_formats import STATISTICAL_KINDS
from node.tables.cache import cached, cached_batches
from node.tables.column_hints import resolve_hints
from node.tables.delimited import read_delimited
from node.tables.errors import TableError, reporting_limits
from node.tables.excel_dates import date_type, from_serials
from node.tables.jsonlines import read_json_lines
from node.tables.matching import match_names
from node.tables.notation import (
    Notation,
    decimal_mark,
    decimal_of_codes,
    to_standard_form,
    without_units,
)
from node.tables.parquet import read_parquet
from node.tables.parquet_parts import read_parts
from node.tables.raw import Batch, RawTable
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.reader_notes import (
    for_private_work,
    notation_notes,
    partial_column_notes,
    renaming_notes,
    selection_notes,
)
from node.tables.readstat.answers import require_answers_kept
from node.tables.readstat.column_count import columns_min
from node.tables.readstat.stored import METADATA_KEY, StoredVariables
from node.tables.readstat.table import read_statistical_file, variable_names
from node.tables.redcap import choose_rows, key_columns
from node.tables.remarks import without_empty_rows
from node.tables.repeated_names import require_unambiguous, with_distinct_names
from node.tables.rows import Rows
from node.tables.scanning import Scan, data_rows, scan_table
from node.tables.sources import TableSource
from node.tables.sum_rows import (
    numeric_columns,
    sum_row_warnings,
    summary_row_warnings,
    towering_columns,
)


def open_rows(
    source: TableSource,
    *,
    columns: Sequence[str] = (),
    texts: Mapping[str, Collection[str]] | None = None,
    missing: Mapping[str, Collection[str]] | None = None,
    numbers: Collection[str] | None = None,
    only: bool = False,
    in_memory: bool = False,
    for_analysis: bool = False,
    read_as: ReadAs = AUTO_DETECT,
) -> Rows:
    """Open a table. Raises `TableError` if the file is not a table or its format is ambiguous.

    `columns` are the names that a schema or job expects; a column that differs only in spelling is renamed to match.
    `texts` maps those that must be read as text to values that never count as missing. With `only`, all other columns
    are ignored, whatever they contain. `in_memory` parses the file only once, for a caller that loads all its rows.

    A column with value labels is read as labels or as codes, whichever match its values in `texts`, and as codes if it
    is in `numbers`. For a caller that passes `texts`, `numbers` defaults to the other `columns`. `missing` has
    the values in `texts` that are not categories. A file in which one of them is the code of a category is rejected.

    `for_analysis` is for every caller that treats rows as the observations of a job or study, unlike one that stores
    or copies the table. It skips the rows of REDCap's repeating forms, unless `read_as` chooses other rows.
    """
    if numbers is None:
        numbers = () if texts is None else [name for name in columns if name not in texts]
    texts, missing = texts or {}, missing or {}
    if source.kind in STATISTICAL_KINDS and not only:
        # Opening such a file scans all its rows.
        _require_few_columns(source.name, columns_min(source))
    table = _read(source, read_as, texts, numbers)
    renames = match_names(columns, table.names)
    require_unambiguous(source.name, [name for name in columns if name not in renames.values()], table.repeated)
    selected = [name for name in table.names if name != table.index_column and (not only or name in renames)]
    _require_columns(source.name, selected, is_part=only)
    require_answers_kept(source.name, table, selected, texts, numbers, missing)
    hints = resolve_hints(source.name, table.names, read_as)
    with reporting_limits(source.name):
        if in_memory or _has_variables(source, table):
            scan = scan_table(table, hints, read_as, selected if in_memory else None)
        else:
            compute = partial(scan_table, table, hints, read_as, None)
            shared = cached(source, ("scan", _unlabelled(read_as)), compute, Scan.size_bytes)
            # Each reader sets the categories of its own copy.
            scan = replace(shared)
    text_columns = {name: texts[new] for name, new in renames.items() if new in texts}
    notations = scan.detector.notations(read_as, text_columns, table.gaps)
    layout_notes = _layout_notes(source, table, scan, notations, read_as)
    if read_as.is_cellwise:
        notations = _hinted_notations(source.kind, table.names, text_columns, read_as)
    notations |= dict.fromkeys(table.value_labels, Notation())
    scan.categories = {name: () for name in hints.missing if notations[name].type == "string"}
    for name, new in renames.items():
        if new in texts:
            scan.categories[name] = [text for text in texts[new] if text not in missing.get(new, ())]
        elif new in numbers:
            scan.categories.pop(name, None)
    selected = [name for name in selected if name not in table.unnamed or notations[name].type != "null"]
    ambiguous = [name for name in selected if notations[name].ambiguity]
    if ambiguous:
        raise TableError(
            Message.error(
                "ambiguous-column",
                "{file}, column {column}, {reason}",
                file=source.name,
                column=ambiguous[0],
                reason=notations[ambiguous[0]].ambiguity,
            )
        )
    dates = {}
    for name in (name for name in selected if name in hints.excel_dates):
        serials = _batches(_non_empty(table), notations, {name: name}, scan, {})
        checked = () if read_as.is_cellwise else ((batch.cells[0], batch.rows) for batch in serials)
        dates[name] = date_type(source.name, name, checked, read_as.real_in(name))
    notes = [
        *source.notes,
        *table.notes,
        *partial_column_notes(table, selected),
        *renaming_notes(renames),
        *notation_notes(notations, selected, read_as),
        *hints.notes(selected, _unmatched_codes(table, notations, selected, scan)),
        # Callers that pass `columns` know the types and report each invalid cell.
        *(
            Message.finding("read-as-text", "column {column} is read as text: {reason}", column=name, reason=why)
            for name in selected
            if (why := notations[name].text_reason) and not columns and name not in dates
        ),
        *scan.notes,
        *layout_notes,
        *(doubt for name, doubt in scan.doubts.items() if name in selected or name == ""),
    ]
    if read_as.is_cellwise:
        notes = [for_private_work(note) for note in notes]
    names = {name: renames.get(name, name) for name in selected}
    types = {names[name]: dates.get(name, notations[name].type) for name in selected}

    def reread(wanted: Collection[str]) -> Iterator[Batch]:
        part = {old: new for old, new in names.items() if new in wanted}
        return _batches(_non_empty(table.select(tuple(part)) if table.select else table), notations, part, scan, dates)

    batches = _batches(scan.take_kept() if in_memory else _non_empty(table), notations, names, scan, dates)
    rows = Rows(
        tuple(names.values()),
        types,
        batches,
        tuple(notes),
        scan.count,
        scan.broken,
        reread,
        bool(table.select),
        {names[name]: meaning for name, meaning in table.meanings.items() if name in names},
        {names[name]: labels for name, labels in table.value_labels.items() if name in names},
        {names[name]: labels for name, labels in table.nonresponses.items() if name in names},
        frozenset(names[name] for name in table.rounded if name in names),
        {new: tuple(notations[old].gaps) for old, new in names.items()},
        repeated=table.repeated,
        decimal=read_as.decimal or decimal_mark([notations[name] for name in selected]),
    )
    if not (for_analysis or read_as.form or read_as.event):
        return rows

    def open_keys(keys: list[str]) -> Rows:
        every_row = replace(read_as, form=None, event=None)
        return open_rows(source, columns=keys, texts=dict.fromkeys(keys, ()), only=True, read_as=every_row)

    keys = key_columns([name for name in table.names if name != table.index_column])
    return choose_rows(source.name, rows, keys, read_as, open_keys)


def column_names(source: TableSource, read_as: ReadAs = AUTO_DETECT) -> tuple[str, ...]:
    """Return the column names without scanning the rows. Raises `TableError`."""
    if source.kind in STATISTICAL_KINDS:
        return variable_names(source, read_as)
    table = open_raw(source, read_as)
    return tuple(name for name in table.names if name != table.index_column)


def open_raw(source: TableSource, read_as: ReadAs = AUTO_DETECT) -> RawTable:
    """Open a table without converting its cells to standard form. Raises `TableError`."""
    return _read(source, read_as, {}, ())


def _read(
    source: TableSource, read_as: ReadAs, texts: Mapping[str, Collection[str]], numbers: Collection[str]
) -> RawTable:
    match source.kind:
        case "csv":
            table = read_delimited(source, read_as)
        case "xlsx":
            # Importing openpyxl takes as long as reading most CSV files.
            from node.tables.workbook import read_workbook

            table = read_workbook(source, read_as)
        case "jsonl":
            table = read_json_lines(source)
        case kind if kind in STATISTICAL_KINDS:
            table = read_statistical_file(source, read_as, texts, numbers)
        case _ if source.parts:
            table = read_parts(source)
        case _:
            table = read_parquet(source, is_legacy=read_as.is_legacy)
            if METADATA_KEY in table.metadata:
                labelled = read_statistical_file(source, read_as, texts, numbers, StoredVariables(source, table))
                table = replace(labelled, metadata=table.metadata)
    if not _has_variables(source, table):
        key = "rows", table.parsed_by or _unlabelled(read_as)
        table = replace(table, batches=partial(cached_batches, source, key, table.batches))
    table = with_distinct_names(table)
    if not read_as.units:
        return table
    return replace(
        table, batches=lambda: (without_units(batch, read_as.units) for batch in table.batches()), select=None
    )


def _has_variables(source: TableSource, table: RawTable) -> bool:
    """Whether the table may have value labels. Its cells then depend on the values that the reader expects."""
    return source.kind in STATISTICAL_KINDS or METADATA_KEY in table.metadata


def _unlabelled(read_as: ReadAs) -> ReadAs:
    """The hints that matter for a table without value labels."""
    return replace(read_as, codes=False)


def _hinted_notations(
    kind: str, names: Sequence[str], texts: Mapping[str, Collection[str]], read_as: ReadAs
) -> dict[str, Notation]:
    # These formats also store numbers, whose points never separate thousands.
    decimal = None if kind in ("xlsx", "jsonl") and read_as.decimal == "," else read_as.decimal
    marks = {name: decimal_of_codes(decimal, texts[name]) if name in texts else decimal for name in names}
    return {name: Notation(decimal=mark, needs_normalizing=True) for name, mark in marks.items()}


def _require_columns(name: str, columns: Sequence[str], *, is_part: bool) -> None:
    _require_few_columns(name, len(columns))
    repeated = sorted(column for column, count in Counter(columns).items() if count > 1)
    if repeated:
        raise TableError(
            Message.of(
                "{file} has duplicate column names ({names}): rename them",
                file=name,
                names=", ".join(map(repr, repeated)),
            )
        )
    if not (columns or is_part):
        raise TableError(Message.of("{file} has no columns", file=name))


def _require_few_columns(name: str, count: int) -> None:
    if count > COLUMNS_MAX:
        with reporting_limits(name):
            raise OversizedError(COLUMNS_MAX, "columns", "export only the columns that you need")


def _layout_notes(
    source: TableSource, table: RawTable, scan: Scan, notations: Mapping[str, Notation], read_as: ReadAs
) -> list[str]:
    """The findings that the rows may not be those that the owner means."""
    notes = selection_notes(source, read_as)
    if source.kind == "xlsx" and read_as.has_legacy_layout and (reason := _why_misread(source, table, scan, read_as)):
        return [misread_warning(reason)]
    notes += summary_row_warnings([shown for row, shown in table.summary_rows.items() if row <= scan.last_row])
    return [*notes, *_total_notes(table, scan, notations)]


def _total_notes(table: RawTable, scan: Scan, notations: Mapping[str, Notation]) -> list[str]:
    if scan.tail is None or scan.count < 2:
        return []
    batches: Iterable[Batch]
    if scan.small is None:
        batches, names = _non_empty(table), towering_columns(data_rows(scan.tail, scan), notations)
    else:
        batches, names = scan.small, numeric_columns(notations)
    scan.small = None
    return sum_row_warnings((data_rows(batch, scan) for batch in batches), names, notations)


def _why_misread(source: TableSource, table: RawTable, scan: Scan, read_as: ReadAs) -> str | None:
    """How a workbook with `layout=0.5` differs from what a new approval would read."""
    current = replace(read_as, has_legacy_layout=False)
    try:
        # A private study would ask for a range, which says nothing about the rows that are read.
        other = open_raw(source, replace(current, is_cellwise=False))
        other_scan = scan_table(other, resolve_hints(source.name, other.names, AUTO_DETECT), current, None)
    except TableError, OversizedError:
        return Message.of("a new approval would refuse it; {lepton data convert} shows why")
    if other_scan.count != scan.count:
        return f"it has {other_scan.count:,} rows of data, but {scan.count:,} are read"

    def rows(raw: RawTable, scanned: Scan) -> Iterator[Any]:
        # Empty columns beside an Excel table make no difference.
        for batch in _non_empty(raw):
            for row in data_rows(batch, scanned).cells.to_pylist():
                yield {name: cell for name, cell in row.items() if cell is not None}

    if any(first != second for first, second in zip(rows(table, scan), rows(other, other_scan), strict=False)):
        return "its merged cells, escaped characters, dates, formatted ids or table range give other values"
    return None


def _unmatched_codes(
    table: RawTable, notations: Mapping[str, Notation], columns: Sequence[str], scan: Scan
) -> list[tuple[str, str]]:
    """(column, code) for each declared code that no cell has. Reads only until it has seen them all."""
    declared = [(name, code) for name in columns for code in scan.hints.missing.get(name, ())]
    pending = [pair for pair in declared if pair not in table.applied_codes]
    if not pending:
        return []
    part = table.select(tuple(dict(pending))) if table.select else table

    def occurs(cells: Any, name: str, code: str) -> bool:
        if scan.without(name, cells, [code], is_standard_form=False).null_count > cells.null_count:
            return True
        cells = to_standard_form(scan.without_codes(name, cells), notations[name])
        return bool(scan.without(name, cells, [code]).null_count > cells.null_count)

    for batch in _non_empty(part):
        cells = data_rows(batch, scan).cells
        pending = [(name, code) for name, code in pending if not occurs(cells[part.names.index(name)], name, code)]
        if not pending:
            break
    return pending


def _non_empty(table: RawTable) -> Iterator[Batch]:
    for batch in table.batches():
        yield without_empty_rows(batch) if table.is_hand_editable else batch


def _batches(
    batches: Iterator[Batch],
    notations: Mapping[str, Notation],
    names: Mapping[str, str],
    scan: Scan,
    dates: Mapping[str, str],
) -> Iterator[Batch]:
    """`dates` has the type of each column of Excel serial numbers."""
    # A table without rows still has its columns.
    empty_cells = pa.RecordBatch.from_arrays([pa.array([], pa.string())] * len(names), names=list(names))
    first = next(batches, Batch(np.empty(0, np.int64), empty_cells, (), 0))
    for batch in chain([first], batches):
        non_empty = data_rows(batch, scan)
        columns = []
        for name in names:
            cells = to_standard_form(scan.without_codes(name, non_empty.cells.column(name)), notations[name])
            # Only now is it known that 999,9 or 9.999 is a code.
            cells = scan.without(name, cells, scan.hints.missing.get(name, ()))
            columns.append(from_serials(cells, dates[name]) if name in dates else cells)
        yield replace(
            non_empty,
            cells=pa.RecordBatch.from_arrays(columns, names=list(names.values())),
            broken=tuple(row for row in batch.broken if row.row <= scan.last_row),
        )
