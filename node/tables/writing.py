"""Writes a table to a new CSV, Parquet, JSON Lines or Excel file, chosen by extension.

The file appears atomically once it is fully written and synced; a failure leaves no file. It is readable only by its
owner. Text is escaped so that spreadsheets do not evaluate it as a formula.
"""

import io
import json
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from csv import writer as csv_writer
from pathlib import Path
from typing import Any, BinaryIO, Protocol

import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import csv, parquet

from node.base.atomic_files import atomic_write
from node.base.messages import Message
from node.base.table_formats import STATISTICAL_KINDS, TABLE_KINDS
from node.tables.errors import TableError
from node.tables.formulas import escape_formulas
from node.tables.text_format import TextFormat
from node.tables.typed import as_python, to_canonical_type, with_lossless_types

SHEET_ROWS_MAX = 1 << 20
"""Excel's limit."""
_STRUCTURAL = '[,;\t"\r\n]'


class TableWriter(Protocol):
    """Writes batches that all have the same columns."""

    @property
    def notes(self) -> tuple[str, ...]:
        """What the user should know about the cells written so far."""
        return ()

    def write(self, cells: Any) -> None:
        """Append a `pyarrow.RecordBatch`."""
        ...

    def finish(self) -> None:
        """Flush any buffered output."""
        ...


@contextmanager
def open_writer(path: Path, *, escape: bool = True, text_format: TextFormat | None = None) -> Iterator[TableWriter]:
    """Write to `path`, which must not exist. Raises `TableError`, `OSError`.

    `escape=False` leaves formulas in a CSV file as they are: for a program's input, which no spreadsheet opens.
    A CSV file has the `text_format`, whose encoding must hold all its text, and otherwise commas and UTF-8.
    """
    writable = {suffix: kind for suffix, kind in TABLE_KINDS.items() if kind not in STATISTICAL_KINDS}
    kind = writable.get(path.suffix.lower())
    if kind is None:
        raise TableError(f"{path} has an unsupported extension: it must end in {', '.join(writable)}")
    if path.exists():
        raise TableError(f"{path} already exists: choose another name")
    with atomic_write(path) as file:
        writer = _writer(path, kind, file, text_format, escape=escape)
        try:
            yield writer
        finally:
            # Also after a failure, since the library's writer must be closed before its file.
            writer.finish()
        file.flush()
        os.fsync(file.fileno())


def with_output_types(table: Any, types: Mapping[str, str], path: Path) -> Any:
    """Convert the text columns of a `pyarrow.Table` to `Rows.types`, where the format of `path` keeps their values."""
    kind = TABLE_KINDS.get(path.suffix.lower())
    return table if kind == "csv" else with_lossless_types(table, types, has_zones=kind != "xlsx")


class _CsvWriter(TableWriter):
    def __init__(self, file: BinaryIO, separator: str, *, escape: bool) -> None:
        self._file = file
        self._separator = separator
        self._escape = escape
        self._escaped = 0
        self._begun = False

    @property
    def notes(self) -> tuple[str, ...]:
        note = Message.finding(
            "formulas-escaped",
            "Put an apostrophe before {count:,} {cells} that a spreadsheet would evaluate as a formula. Lepton removes "
            "it when reading; .xlsx and .parquet need none.",
            count=self._escaped,
            cells="cell" if self._escaped == 1 else "cells",
        )
        return (note,) if self._escaped else ()

    def write(self, cells: Any) -> None:
        if not self._begun:
            self._write(pa.RecordBatch.from_pydict({name: pa.array([name]) for name in cells.schema.names}))
            self._begun = True
        try:
            self._write(cells)
        except (pa.ArrowNotImplementedError, pa.ArrowInvalid) as error:
            # Parquet files can hold lists, structs and bytes, which CSV cannot.
            reason = str(error).splitlines()[0]
            raise TableError(
                Message.of(
                    "a column cannot be written as CSV ({reason}): drop it, or write a Parquet file", reason=reason
                )
            ) from error

    def finish(self) -> None:
        pass

    def _column(self, cells: Any) -> Any:
        cells = to_canonical_type(cells)
        if pa.types.is_binary(cells.type) or pa.types.is_fixed_size_binary(cells.type):
            cells = cells.cast(pa.string())
        if self._escape and pa.types.is_string(cells.type):
            cells, count = escape_formulas(cells)
            self._escaped += count
        return cells

    def _write(self, cells: Any) -> None:
        cells = pa.RecordBatch.from_arrays([self._column(column) for column in cells.columns], names=cells.schema.names)
        # pyarrow quotes all text or none, so enable quoting only if some cell needs it.
        texts = [column for column in cells.columns if pa.types.is_string(column.type)]
        quoted = any(pc.any(pc.match_substring_regex(column, _STRUCTURAL)).as_py() for column in texts)
        if cells.num_columns == 1:
            texts = pc.fill_null(pc.cast(cells.column(0), pa.string()), "")
            if pc.any(pc.equal(texts, "")).as_py():
                # Readers skip an empty line; a line with "" is a row.
                cells, quoted = pa.RecordBatch.from_arrays([texts], names=cells.schema.names), True
        style = "needed" if quoted else "none"
        out = io.BytesIO()
        csv.write_csv(
            cells, out, csv.WriteOptions(include_header=False, quoting_style=style, delimiter=self._separator)
        )
        self._file.write(out.getbuffer())


class _FormattedCsvWriter(_CsvWriter):
    """Slower than pyarrow, which knows neither decimal commas nor encodings, and quotes all text or none."""

    def __init__(self, file: BinaryIO, text_format: TextFormat, *, escape: bool) -> None:
        super().__init__(file, text_format.separator, escape=escape)
        self._format = text_format
        file.write(text_format.mark.encode(text_format.encoding))

    def _write(self, cells: Any) -> None:
        text = io.StringIO()
        rows = zip(*map(self._texts, cells.columns), strict=True)
        csv_writer(text, delimiter=self._separator, lineterminator=self._format.line_end).writerows(rows)
        self._file.write(text.getvalue().encode(self._format.encoding))

    def _texts(self, cells: Any) -> list[str | None]:
        texts = self._column(cells).cast(pa.string())
        if pa.types.is_floating(cells.type):
            texts = pc.replace_substring(texts, ".", self._format.decimal)
        return list(texts.to_pylist())


class _ParquetWriter(TableWriter):
    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._writer: Any = None

    def write(self, cells: Any) -> None:
        if self._writer is None:
            self._writer = parquet.ParquetWriter(self._file, cells.schema, compression="zstd", write_page_checksum=True)
        self._writer.write_batch(cells)

    def finish(self) -> None:
        if self._writer is not None:
            self._writer.close()


class _JsonLinesWriter(TableWriter):
    def __init__(self, file: BinaryIO) -> None:
        self._file = file

    def write(self, cells: Any) -> None:
        for values in zip(*map(as_python, cells.columns), strict=True):
            row = dict(zip(cells.schema.names, values, strict=True))
            self._file.write(json.dumps(row, ensure_ascii=False, default=_json_text).encode() + b"\n")

    def finish(self) -> None:
        pass


def _json_text(value: Any) -> str:
    try:
        return value.decode() if isinstance(value, bytes) else str(value)
    except UnicodeDecodeError as error:
        raise TableError("JSON Lines cannot hold binary data: drop the column, or write a Parquet file") from error


class _WorkbookWriter(TableWriter):
    """Writes an Excel sheet. openpyxl buffers the rows in a temporary file until `finish`."""

    def __init__(self, file: BinaryIO) -> None:
        from openpyxl import Workbook

        self._file = file
        self._book = Workbook(write_only=True)
        self._sheet = self._book.create_sheet("rows")
        self._rows = 0

    def write(self, cells: Any) -> None:
        if not self._rows:
            self._append(cells.schema.names)
        for row in zip(*(as_python(to_canonical_type(column)) for column in cells.columns), strict=True):
            self._append(row)

    def finish(self) -> None:
        self._book.save(self._file)

    def _append(self, row: Sequence[Any]) -> None:
        from node.tables.excel import excel_cell

        self._rows += 1
        if self._rows > SHEET_ROWS_MAX:
            raise TableError(
                Message.of(
                    "an Excel sheet holds at most {limit} rows: write a CSV or Parquet file", limit=SHEET_ROWS_MAX
                )
            )
        self._sheet.append([excel_cell(self._sheet, value) for value in row])


def _writer(path: Path, kind: str, file: BinaryIO, text_format: TextFormat | None, *, escape: bool) -> TableWriter:
    match kind:
        case "csv" if text_format is not None:
            return _FormattedCsvWriter(file, text_format, escape=escape)
        case "csv":
            return _CsvWriter(file, "\t" if path.suffix.lower() in (".tsv", ".tab") else ",", escape=escape)
        case "parquet":
            return _ParquetWriter(file)
        case "xlsx":
            return _WorkbookWriter(file)
        case _:
            return _JsonLinesWriter(file)
