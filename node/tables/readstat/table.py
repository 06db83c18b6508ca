"""Presents an SPSS, Stata or SAS file as a table with the cells that its CSV export would have."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa

from node.base.file_limits import TEXT, require_row_size
from node.base.messages import Message
from node.tables.column_hints import resolve_hints
from node.tables.errors import reporting_limits
from node.tables.matching import match_names
from node.tables.raw import BATCH_BYTES, BATCH_CELLS, Batch, RawTable, listed
from node.tables.read_as import ReadAs
from node.tables.readstat.columns import Column
from node.tables.readstat.dates import date_format, is_ignored
from node.tables.readstat.parser import StatisticalFile
from node.tables.readstat.stored import StoredVariables
from node.tables.sources import TableSource

CACHE_BYTES_MAX = 32 << 20
"""A smaller table is parsed only once."""


def variable_names(source: TableSource, read_as: ReadAs) -> tuple[str, ...]:
    """The column names, without parsing the rows. Raises `TableError`."""
    return tuple(variable.name for variable in StatisticalFile(source, read_as).variables)


def read_statistical_file(
    source: TableSource,
    read_as: ReadAs,
    texts: Mapping[str, Collection[str]],
    numbers: Collection[str],
    stored: StoredVariables | None = None,
) -> RawTable:
    """Open a file and scan its values. See `open_rows` for `texts` and `numbers`. Raises `TableError`."""
    file = stored or StatisticalFile(source, read_as)
    names = tuple(variable.name for variable in file.variables)
    missing = resolve_hints(source.name, names, read_as).missing
    columns = [
        Column(
            variable,
            None if variable.storage == "string" else date_format(file.kind, variable.format),
            missing.get(variable.name, ()),
        )
        for variable in file.variables
    ]
    count, chunks = _scan(file, columns)
    expected = match_names([*texts, *numbers], names)
    for name, column in zip(names, columns, strict=True):
        if read_as.is_cellwise:
            # The declared labels and type decide, not the values that the rows have.
            column.used_labels, column.unlabelled = dict(column.variable.value_labels), set()
            column.is_rounded, column.is_whole = column.variable.storage == "float", False
            column.removed_labels.clear()
            column.note_removed(column.variable.value_labels)
        if not read_as.codes:
            column.choose_labels(texts.get(expected.get(name, name), ()), is_number=expected.get(name) in numbers)
    # A label is stored once, but copied into every cell.
    labelled = [column for column in columns if column.is_labelled]
    label_characters = sum(max(map(len, column.used_labels.values()), default=0) for column in labelled)
    with reporting_limits(source.name):
        require_row_size(label_characters)
        TEXT.require(sum(column.label_characters for column in labelled), source.size_bytes)

    def batches() -> Iterator[Batch]:
        size, done = max(1, min(1 << 14, BATCH_CELLS // len(names))), 0
        size = max(1, min(size, BATCH_BYTES // max(1, label_characters)))
        for chunk in chunks():
            for start in range(0, len(chunk[0]), size):
                parts = zip(columns, (values.slice(start, size) for values in chunk), strict=True)
                cells = pa.RecordBatch.from_arrays([column.converted(part) for column, part in parts], names=names)
                rows = np.arange(done + 1, done + 1 + len(cells), dtype=np.int64)
                done += len(cells)
                doubts = _padding_doubts(source, chunk) if done == count and source.kind == "xpt" else {}
                yield Batch(rows, cells, (), source.size_bytes * done // count, doubts=doubts)

    return RawTable(
        names,
        batches,
        tuple(_notes(file.kind, columns, read_as)),
        meanings={variable.name: variable.label for variable in file.variables if variable.label},
        value_labels={column.variable.name: column.used_labels for column in columns if column.is_labelled},
        nonresponses={column.variable.name: labels for column in columns if (labels := column.nonresponses)},
        hidden_labels={column.variable.name: column.hidden_labels for column in columns},
        removed_labels={column.variable.name: column.removed_labels for column in columns},
        rounded=frozenset(column.variable.name for column in columns if column.is_rounded),
        applied_codes=frozenset((column.variable.name, code) for column in columns for code in column.applied_codes),
    )


def _padding_doubts(source: TableSource, last_chunk: Sequence[Any]) -> dict[str, str]:
    """Some transport files are padded with NUL instead of blanks, which looks like rows of zeros."""
    with source.open() as file:
        file.seek(source.size_bytes - 1)
        if file.read(1) != b"\0" or any(values[-1].as_py() for values in last_chunk):
            return {}
    return {
        "": Message.finding(
            "rows-of-padding", "the last rows have only zeros, and may be the file's padding: check the number of rows"
        )
    }


def _scan(
    file: StatisticalFile | StoredVariables, columns: Sequence[Column]
) -> tuple[int, Callable[[], Iterator[list[Any]]]]:
    """Show all values to the columns. Returns (the number of rows, a function that yields the values again)."""

    def parse() -> Iterator[list[Any]]:
        for chunk in file.chunks():
            yield [column.cleaned(values) for column, values in zip(columns, chunk, strict=True)]

    count, size_bytes = 0, 0
    cache: list[list[Any]] = []
    for chunk in parse():
        for column, values in zip(columns, chunk, strict=True):
            column.update(values)
        count += len(chunk[0])
        size_bytes += sum(values.nbytes for values in chunk)
        cache = [*cache, chunk] if size_bytes <= CACHE_BYTES_MAX else []
    return count, cache.__iter__ if size_bytes <= CACHE_BYTES_MAX else parse


def _notes(file_kind: str, columns: Sequence[Column], read_as: ReadAs) -> Iterator[str]:
    if labelled := [column.variable.name for column in columns if column.is_labelled]:
        yield Message.finding(
            "labels-replace-codes",
            "value labels replace the codes in {columns}; to keep the codes, pass {--read-as codes}",
            columns=listed(labelled),
        )
    for column in columns:
        name, labels = column.variable.name, column.meaningful_labels
        if column.is_labelled and len(set(labels.values())) < len(labels):
            yield Message.finding(
                "format-detected",
                "column {column} has several codes with the same label, which are read as one category",
                column=name,
            )
        if labels and not column.is_labelled and not read_as.codes:
            shown = [f"{str(code).removesuffix('.0')} = {label!r}" for code, label in labels.items()]
            yield Message.finding(
                "format-ignored",
                "column {column} is read without its value labels ({labels})",
                column=name,
                labels=listed(shown, "labels"),
            )
        if column.has_invalid_dates:
            yield Message.finding(
                "format-ignored",
                "column {column} has a date format, but values outside the years 1 to 9999, which stay numbers",
                column=name,
            )
    ignored = [
        f"{column.variable.name} ({column.variable.format!r})"
        for column in columns
        if column.date is None and is_ignored(file_kind, column.variable.format)
    ]
    if ignored:
        cause = "" if file_kind == "dta" else Message.of("; Lepton doesn't read SAS format catalogs (.sas7bcat)")
        yield Message.finding(
            "format-ignored",
            "the stored values are read, without their format, in {columns}{cause}",
            columns=listed(ignored),
            cause=cause,
        )
