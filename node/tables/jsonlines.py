"""Reads JSON Lines files, in which each line is an object holding one row."""

import json
from collections.abc import Iterator
from typing import Any, BinaryIO

from node.tables.errors import TableError
from node.tables.raw import BATCH_CELLS, Batch, BrokenRow, BrokenRows, RawTable, text_batch
from node.tables.sources import TableSource

SAMPLE_LINES = 1_000
"""The table's columns are the keys seen in this many leading lines."""
LINE_BYTES_MAX = 4 << 20


def read_json_lines(source: TableSource) -> RawTable:
    """Open a JSON Lines file. Raises `TableError`."""
    keys: dict[str, None] = {}
    with source.open() as file:
        for at, (_, line) in enumerate(_lines(source, file)):
            if at == SAMPLE_LINES:
                break
            row = _json_row(line)
            if isinstance(row, dict) and _is_valid_unicode(line, dict.fromkeys(row)):
                keys.update(dict.fromkeys(row))
    if not keys:
        raise TableError(f"{source.name} has no rows: each line must be a JSON object that maps column names to values")
    names = tuple(keys)

    def batches() -> Iterator[Batch]:
        broken = BrokenRows(source.name)
        size = max(1, min(1 << 13, BATCH_CELLS // len(names)))
        rows: list[int] = []
        columns: list[list[str | None]] = [[] for _ in names]
        with source.open() as file:
            for number, line in _lines(source, file):
                if (row := _text_row(keys, line, number, broken)) is not None:
                    rows.append(number)
                    for name, column in zip(names, columns, strict=True):
                        column.append(row.get(name))
                if len(rows) == size:
                    yield text_batch(names, rows, columns, broken, file.tell())
                    rows, columns = [], [[] for _ in names]
            yield text_batch(names, rows, columns, broken, source.size_bytes)

    return RawTable(names, batches)


def _lines(source: TableSource, file: BinaryIO) -> Iterator[tuple[int, bytes]]:
    number = 0
    while line := file.readline(LINE_BYTES_MAX + 1):
        if len(line) > LINE_BYTES_MAX:
            raise TableError(f"{source.name}, after row {number}: a line has more than {LINE_BYTES_MAX} bytes")
        if line.strip():
            number += 1
            yield number, line


def _json_row(line: bytes) -> Any:
    try:
        return json.loads(line)
    except (ValueError, RecursionError):
        return None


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
        reason = f"a key that none of the first {SAMPLE_LINES} rows has"
    elif any(isinstance(value, list | dict) for value in row.values()):
        reason = "a list or object instead of a single value"
    elif not _is_valid_unicode(line, row):
        reason = "text that is truncated in the middle of a character"
    if reason is not None:
        broken.add(BrokenRow(number, reason))
        return None
    return {name: _text(value) for name, value in row.items()}


def _text(value: Any) -> str | None:
    return (value or None) if value is None or isinstance(value, str) else json.dumps(value)
