"""Reads CSV, TSV and other delimited text files."""

import codecs
import re
from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import csv

from node.base.file_limits import HEADER_BYTES_MAX, OversizedError, require_shape
from node.base.messages import Message
from node.base.table_formats import plain_suffix
from node.tables.cache import cached
from node.tables.compressed import unpacked
from node.tables.encoding import PIECE_BYTES, UTF_8, choose_encoding, text_pieces
from node.tables.errors import TableError, reporting_limits
from node.tables.formulas import unescape_formula, unescape_formulas
from node.tables.layout import (
    Layout,
    find_layout,
    find_separator,
    has_row_names,
    has_unquoted_na,
    is_number,
    require_quotes_at_separators,
    require_separator_detected,
    split_records,
)
from node.tables.prefetch import prefetch
from node.tables.raw import BROKEN_MAX, Batch, BrokenRow, BrokenRows, Numbers, RawTable, is_among
from node.tables.read_as import ReadAs
from node.tables.records import OPEN_QUOTE, count_byte, rows_end, split_at_rows, verbatim_records
from node.tables.sources import TableSource
from node.tables.text_format import TextFormat

HEAD_BYTES = 1 << 18
"""How much of the file is searched for the separator and the header line, unless its rows are very long."""
_COMPARED_CELLS = 8
_SEPARATORS = {
    ";": Message.of("semicolons"),
    "\t": Message.of("tabs"),
    "|": Message.of("vertical bars"),
    " ": Message.of("spaces"),
}
_BLANK_LINES = pa.array([b"\n", b"\r\n", b"\r"], pa.large_binary())
_TRAILING_CHARACTERS = " \t\r\n\x1a"
"""The last one is the end-of-file character that DOS programs write."""


@dataclass(frozen=True, slots=True)
class _Structure:
    """What the first rows show about a file."""

    encoding: str
    separator: str
    is_old_mac: bool
    layout: Layout
    skipped_bytes: int
    lines_above: int
    gaps: frozenset[str]
    text_format: TextFormat


def read_delimited(stored: TableSource, read_as: ReadAs) -> RawTable:
    """Open a delimited text file, which may be compressed. Raises `TableError`."""
    source = unpacked(stored)
    found = cached(source, ("structure", read_as), lambda: _find_structure(source, read_as))
    encoding, separator, layout = found.encoding, found.separator, found.layout
    names = tuple(map(unescape_formula, layout.names))

    def batches() -> Iterator[Batch]:
        pieces = text_pieces(source, encoding)
        chunks = ((piece, done * stored.size_bytes // source.size_bytes) for piece, done in pieces)
        if found.is_old_mac:
            chunks = ((chunk.replace(b"\r", b"\n"), bytes_read) for chunk, bytes_read in chunks)
        parsed = _batches(source.name, split_at_rows(chunks, source.name), names, separator, found.skipped_bytes)
        return prefetch(parsed) if source.size_bytes > PIECE_BYTES else parsed

    return RawTable(
        names,
        batches,
        (*_format_notes(source.name, separator, encoding, read_as), *layout.notes),
        is_hand_editable=True,
        unnamed=layout.unnamed,
        index_column=layout.index_column,
        gaps=found.gaps,
        meanings=dict(zip(names, layout.meanings, strict=False)),
        copy=lambda kept: _copy(source, found, kept),
        lines=lambda numbers: numbers + found.lines_above,
        text_format=found.text_format,
        parsed_by=(encoding, separator, names, found.skipped_bytes),
    )


def _find_structure(source: TableSource, read_as: ReadAs) -> _Structure:
    encoding = choose_encoding(source, read_as)
    with reporting_limits(source.name):
        head, is_old_mac = _head(source, encoding)
    separator, skip_records = find_separator(head, source.name)
    separator = read_as.separator or separator
    require_quotes_at_separators(head, separator, source.name)
    records, ends = split_records(head, separator, source.name)
    with reporting_limits(source.name):
        require_shape(columns=max(map(len, records), default=0))
    row_names = has_row_names(head, separator)
    layout = find_layout(records, source.name, skip_records, row_names=row_names, read_as=read_as)
    if read_as.separator is None:
        require_separator_detected(layout.names, source.name)
    with source.open() as file:
        text_format = TextFormat.of_file(file.read(len(codecs.BOM_UTF32)), head, encoding, separator)
    return _Structure(
        encoding,
        separator,
        is_old_mac,
        layout,
        skipped_bytes=ends[layout.first_row_index - 1],
        # Blank lines have no number.
        lines_above=sum(map(bool, records[: layout.first_row_index])),
        gaps=frozenset({"NA"}) if has_unquoted_na(head, separator) else frozenset(),
        text_format=text_format,
    )


def _copy(source: TableSource, found: _Structure, kept: Numbers) -> Iterator[bytes]:
    """Empty lines at the end take the place of the other rows."""
    encode = codecs.getincrementalencoder(found.text_format.encoding)().encode
    mark = encode(found.text_format.mark)
    yield mark
    size_bytes = len(mark)
    blank = ""
    records_before = rows_before = 0
    for records in verbatim_records((piece for piece, _ in text_pieces(source, found.encoding)), found.separator):
        blank = blank or records[0].as_py().decode()[-1]
        is_row = records_before + np.arange(len(records)) >= found.layout.first_row_index
        if len(found.layout.names) > 1:
            is_row &= ~np.asarray(pc.is_in(records, value_set=_BLANK_LINES))
        numbers = rows_before + np.cumsum(is_row)
        is_kept = ~is_row | is_among(numbers, kept)
        content = encode(b"".join(records.filter(is_kept).to_pylist()).decode())
        records_before += len(records)
        rows_before = int(numbers[-1])
        size_bytes += len(content)
        yield content
    yield encode(blank) * ((source.size_bytes - size_bytes) // len(encode(blank)))


def _format_notes(name: str, separator: str, encoding: str, read_as: ReadAs) -> list[str]:
    notes = []
    if separator != {".tsv": "\t", ".tab": "\t"}.get(plain_suffix(name).lower(), ","):
        shown = _SEPARATORS.get(separator, repr(separator))
        notes.append(Message.finding("format-detected", "the cells are separated by {separator}", separator=shown))
    if encoding not in UTF_8 and not read_as.encoding:
        notes.append(Message.of("the text is read as {encoding}", encoding=encoding))
    return notes


def _head(source: TableSource, encoding: str) -> tuple[str, bool]:
    """Return the text of the first rows, and whether lines end in a bare CR (classic Mac OS)."""
    pieces = (piece for piece, _ in text_pieces(source, encoding))
    text = next(pieces, b"")
    is_old_mac = b"\n" not in text and b"\r" in text
    size = HEAD_BYTES
    while True:
        while len(text) <= size and (piece := next(pieces, None)) is not None:
            text += piece
        head = text[:size].replace(b"\r", b"\n") if is_old_mac else text[:size]
        end = rows_end(head) if len(text) > size else len(head)
        # Read on if most of this is the beginning of a long row, which may be the header.
        if len(text) <= size or 2 * end > size or size >= HEADER_BYTES_MAX:
            break
        size *= 2
    if text and not end:
        raise OversizedError(HEADER_BYTES_MAX, "bytes in the header row", "check its line breaks and quotes")
    return head[:end].decode(errors="replace"), is_old_mac


def _batches(
    name: str, chunks: Iterator[tuple[bytes, int, bool]], names: tuple[str, ...], separator: str, skipped_bytes: int
) -> Iterator[Batch]:
    broken = BrokenRows(name)
    rows_before = 0
    for chunk, bytes_read, has_unclosed_quote in chunks:
        rows = chunk[skipped_bytes:]
        skipped_bytes = max(0, skipped_bytes - len(chunk))
        if not rows or rows.isspace():
            continue
        ragged: list[csv.InvalidRow] = []
        table = _parse_rows(name, rows_before, rows, names, separator, ragged)
        for row in ragged:
            if not row.text.strip(_TRAILING_CHARACTERS):
                continue
            # A single text cell may be a footnote, unless the file is truncated (has no final line break).
            is_footnote = row.actual_columns == 1 and not is_number(row.text) and rows.endswith((b"\n", b"\r"))
            broken.add(BrokenRow(rows_before + row.number, _width_mismatch(row), is_footnote))
        count = table.num_rows + len(ragged)
        numbers = np.delete(np.arange(1, count + 1, dtype=np.int64), [row.number - 1 for row in ragged]) + rows_before
        rows_before += count
        if has_unclosed_quote:
            raise TableError(Message.of("{file}, row {row}: {reason}", file=name, row=rows_before, reason=OPEN_QUOTE))
        has_breaks = b'"' in rows and count_byte(rows, b"\n") >= count + rows.endswith(b"\n")
        doubts = _swallowed_rows(table, numbers, separator) if has_breaks else {}
        if not doubts and b"\\" in rows and re.search(rb'\\"\w', rows):
            doubts[""] = Message.finding(
                "quotes-escaped", 'text may be misread: the file has \\" for a quote, where CSV needs two quotes'
            )
        yield Batch(numbers, table, broken.drain(), bytes_read, doubts=doubts)


def _swallowed_rows(table: pa.RecordBatch, numbers: Numbers, separator: str) -> dict[str, str]:
    """A finding if a cell begins with the rest of a row and ends with the start of another, as between stray quotes.

    Such a file is valid CSV, so the user may accept it.
    """
    # In prose, a space follows a comma.
    escaped = re.escape(separator)
    cell = f"(?:[^{escaped}\\n]|{escaped} )*" if separator in ",;" else f"[^{escaped}\\n]*"
    after = f"(?:{escaped}(?:[^{escaped} \\n]{cell})?)" if separator in ",;" else f"(?:{escaped}{cell})"
    for index, cells in enumerate(table.columns):
        rest, start = (min(count, _COMPARED_CELLS) for count in (table.num_columns - 1 - index, index))
        pattern = f"^{cell}{after}{{{rest},}}\\n(?s:.*\\n)?{cell}{after}{{{start},}}$"
        has_breaks = pc.any(pc.match_substring(cells, "\n")).as_py()
        if has_breaks and (at := pc.index(pc.match_substring_regex(cells, pattern), True).as_py()) >= 0:
            name, lines = table.schema.names[index], cells[at].as_py().count("\n") + 1
            finding = Message.finding(
                "rows-in-quotes",
                "rows may be lost: a quoted cell in row {row}, column {column}, spans {lines:,} lines that look like "
                "rows. If its quotes are stray, remove them",
                row=numbers[at],
                column=name,
                lines=lines,
            )
            return {"": finding}
    return {}


def _width_mismatch(row: csv.InvalidRow) -> str:
    if row.actual_columns == 1:
        return Message.of("1 cell; the header has {expected}", expected=row.expected_columns)
    return Message.of(
        "{count} cells; the header has {expected}", count=row.actual_columns, expected=row.expected_columns
    )


def _parse_rows(
    name: str, rows_before: int, rows: bytes, names: tuple[str, ...], separator: str, ragged: list[csv.InvalidRow]
) -> pa.RecordBatch:
    def note(row: csv.InvalidRow) -> str:
        ragged.append(row)
        # Returning "error" aborts parsing.
        return "skip" if len(ragged) <= BROKEN_MAX else "error"

    has_quotes = b'"' in rows
    try:
        # From memory and without threads, so that nothing is still running when the process ends.
        table = csv.read_csv(
            pa.BufferReader(rows),
            read_options=csv.ReadOptions(column_names=names, use_threads=False, block_size=len(rows) + 1),
            parse_options=csv.ParseOptions(
                delimiter=separator,
                # pyarrow parses faster with quoting disabled.
                newlines_in_values=has_quotes,
                quote_char='"' if has_quotes else False,
                invalid_row_handler=note,
                # With a single column, an empty line is a row whose value is missing.
                ignore_empty_lines=len(names) > 1,
            ),
            convert_options=csv.ConvertOptions(
                column_types=dict.fromkeys(names, pa.string()),
                strings_can_be_null=True,
                null_values=[""],
                check_utf8=not rows.isascii(),
            ),
        )
    except pa.ArrowInvalid as error:
        if len(ragged) > BROKEN_MAX:
            raise TableError(
                Message.of(
                    "{file} has more than {limit} unreadable rows, such as row {row} with {reason}: check the "
                    "file format",
                    file=name,
                    limit=BROKEN_MAX,
                    row=rows_before + ragged[0].number,
                    reason=_width_mismatch(ragged[0]),
                )
            ) from error
        raise TableError(
            Message.of(
                "{file}, after row {row}: {reason}", file=name, row=rows_before, reason=str(error).splitlines()[0]
            )
        ) from error
    (batch,) = table.combine_chunks().to_batches() or [pa.RecordBatch.from_pylist([], schema=table.schema)]
    if b"'" not in rows:
        return batch
    return pa.RecordBatch.from_arrays([unescape_formulas(column) for column in batch.columns], names=names)
