"""Reads JSON Lines files, in which each line is an object holding one row."""

import json
import re
from collections.abc import Container, Iterator
from typing import Any, BinaryIO

from node.base.config_files import require_shallow
from node.base.file_limits import (
    CELLS,
    JSON_LINE_BYTES_MAX,
    NESTING_MAX,
    OversizedError,
    nested_too_deeply,
    require_shape,
)
from node.base.messages import Message
from node.tables.errors import TableError, reporting_limits
from node.tables.raw import BATCH_BYTES, BATCH_CELLS, Batch, BrokenRow, BrokenRows, RawTable, StoredFloat, text_batch
from node.tables.sources import TableSource

SAMPLE_LINES = 1_000
"""The table's columns are the keys seen in this many leading lines."""
_KEY_END = re.compile(rb'"\s*:')


def read_json_lines(source: TableSource) -> RawTable:
    """Open a JSON Lines file. Raises `TableError`."""
    keys: dict[str, None] = {}
    with source.open() as file, reporting_limits(source.name):
        for at, (_, line) in enumerate(_lines(file)):
            if at == SAMPLE_LINES:
                break
            row = _json_row(line)
            if isinstance(row, dict) and _is_valid_unicode(line, dict.fromkeys(row)):
                keys.update(dict.fromkeys(row))
                require_shape(columns=len(keys))
    if not keys:
        raise TableError(
            Message.of(
                "{file} has no rows: each line must be a JSON object that maps column names to values", file=source.name
            )
        )
    names = tuple(keys)

    def batches() -> Iterator[Batch]:
        broken = BrokenRows(source.name)
        size = max(1, min(1 << 13, BATCH_CELLS // len(names)))
        rows: list[int] = []
        columns: list[list[str | None]] = [[] for _ in names]
        with source.open() as file, reporting_limits(source.name):
            _require_dense(file, source.size_bytes, len(names))
            line_bytes = 0
            for number, line in _lines(file):
                line_bytes += len(line)
                if (row := _text_row(keys, line, number, broken)) is not None:
                    rows.append(number)
                    for name, column in zip(names, columns, strict=True):
                        column.append(row.get(name))
                if len(rows) == size or line_bytes > BATCH_BYTES:
                    yield text_batch(names, rows, columns, broken, file.tell())
                    rows, columns, line_bytes = [], [[] for _ in names], 0
            yield text_batch(names, rows, columns, broken, source.size_bytes)

    return RawTable(names, batches, copy=lambda kept: _copy(source, set(kept.tolist())))


def _copy(source: TableSource, kept: Container[int]) -> Iterator[bytes]:
    """Spaces at the ends of the lines take the place of the other rows. Not every reader skips empty lines."""
    with source.open() as file:
        sizes = [len(line.rstrip()) + 1 for number, line in _lines(file) if number in kept]
        spaces, longer = divmod(max(0, source.size_bytes - sum(sizes)), len(sizes))
        file.seek(0)
        for index, line in enumerate(line for number, line in _lines(file) if number in kept):
            yield line.rstrip() + b" " * (spaces + (index < longer)) + b"\n"


def _require_dense(file: BinaryIO, file_bytes: int, columns: int) -> None:
    """Count the rows first if they can have too many cells: the line {} has one for each column."""
    if columns * file_bytes // len("{}\n") > CELLS.limit(file_bytes):
        for number, _ in _lines(file):
            CELLS.require(number * columns, file_bytes)
        file.seek(0)


def _lines(file: BinaryIO) -> Iterator[tuple[int, bytes]]:
    number = 0
    while line := file.readline(JSON_LINE_BYTES_MAX + 1):
        if len(line) > JSON_LINE_BYTES_MAX:
            advice = f"shorten row {number + 1}, and write each row on a line of its own"
            raise OversizedError(JSON_LINE_BYTES_MAX, "bytes in a line", advice)
        if line.strip():
            number += 1
            yield number, line


def _json_row(line: bytes) -> Any:
    try:
        row = json.loads(line)
    except ValueError:
        return None
    except RecursionError:
        raise nested_too_deeply() from None
    if line.count(b"[") + line.count(b"{") > NESTING_MAX:
        require_shallow(row)
    return row


def _is_valid_unicode(line: bytes, row: dict[str, Any]) -> bool:
    """Whether the row has no lone surrogates, which appear when a program truncates UTF-16 text."""
    if b"\\u" not in line:
        return True
    try:
        json.dumps(row, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        return False
    return True


def _text_row(names: dict[str, None], line: bytes, number: int, broken: BrokenRows) -> dict[str, str | None] | None:
    row = _json_row(line)
    reason = None
    if not isinstance(row, dict):
        reason = "not a JSON object"
    elif not row.keys() <= names.keys():
        reason = Message.of(
            "a key that none of the first {count} rows has (add it to the first row, as null)", count=SAMPLE_LINES
        )
    elif any(isinstance(value, list | dict) for value in row.values()):
        reason = Message.of("a list or object instead of a single value")
    elif not _is_valid_unicode(line, row):
        reason = Message.of("text that is truncated in the middle of a character")
    elif line.count(b":") > len(row) and _has_repeated_key(line, len(row)):
        reason = Message.of("the same key twice")
    if reason is not None:
        broken.add(BrokenRow(number, reason))
        return None
    return {name: _text(value) for name, value in row.items()}


def _has_repeated_key(line: bytes, keys: int) -> bool:
    """Most colons are in times, so those after a quote are counted before the line is parsed again."""
    return len(_KEY_END.findall(line)) > keys and len(json.loads(line, object_pairs_hook=list)) > keys


def _text(value: Any) -> str | None:
    if isinstance(value, float) and not value.is_integer():
        return StoredFloat(json.dumps(value))
    return (value or None) if value is None or isinstance(value, str) else json.dumps(value)
