"""Copies a table without some of its rows, and verifies that all other cells read as before.

A copy is padded to the size of the original, because sizes are published, and the difference would describe the rows.
"""

import io
import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import parquet

from node.tables.errors import TableError
from node.tables.matcher import cell_texts
from node.tables.persons import canonical_id, may_have_ids
from node.tables.raw import Batch, Numbers, is_among
from node.tables.read_as import ReadAs
from node.tables.reading import column_names, open_raw, open_rows
from node.tables.readstat.stored import open_variables, with_stored_values
from node.tables.remarks import without_empty_rows
from node.tables.sources import TableSource
from node.tables.typed import plain, with_lossless_types

Store = Callable[[str, Iterable[bytes]], TableSource]
"""Stores the bytes of a table of some kind, and returns it."""


def copy_rows(source: TableSource, kept: Numbers, read_as: ReadAs, store: Store) -> TableSource:
    """A table with only the rows that have these ascending numbers. Raises `TableError`.

    Text files keep their format, and all others become Parquet. So does a text file that would be read differently,
    as when only a removed row showed that its dates have the day first.
    """
    if read_as.form or read_as.event:
        raise TableError(f"a copy of {source.name} must keep all its forms and events: remove form= and event=")
    raw = open_raw(source, replace(read_as, units=()))
    if raw.copy is not None:
        copy = store(source.kind, raw.copy(kept))
    elif (file := open_variables(source, read_as)) is not None:
        batches = open_raw(
            source, ReadAs(encoding=read_as.encoding, fallback_encoding=read_as.fallback_encoding)
        ).batches()
        table = with_stored_values(pa.Table.from_batches([batch.cells for batch in batches]), file, kept)
        copy = store("parquet", _parquet([table], source.size_bytes))
    else:
        metadata = _pandas_layout(raw.metadata.get(b"pandas", b""))
        parts = (cells.replace_schema_metadata(metadata) for cells in _selected(raw.batches(), kept))
        copy = store("parquet", _parquet(parts, source.size_bytes))
    if source.kind != "xlsx" and _reads_alike(source, kept, copy, read_as):
        return copy
    rows = open_rows(source, read_as=read_as)
    table = with_lossless_types(pa.Table.from_batches(list(_selected(rows.batches, kept))), rows.types, has_zones=True)
    copy = store("parquet", _parquet([table], source.size_bytes))
    if not _are_equal(table.to_batches(), (batch.cells for batch in open_rows(copy, texts=_texts(table)).batches)):
        raise TableError(f"cannot copy the other rows of {source.name} without changing some of their values")
    return copy


def has_same_rows(first: TableSource, second: TableSource, read_as: ReadAs) -> bool:
    """Whether two tables have the same cells, codes and labels, however they are padded. Raises `TableError`."""
    for codes in (False, True) if open_variables(first, read_as) else (False,):
        tables = [open_raw(source, replace(read_as, units=(), codes=codes)) for source in (first, second)]
        cells = (
            (batch.cells for batch in map(without_empty_rows, table.batches()))
            if table.is_hand_editable
            else (batch.cells for batch in table.batches())
            for table in tables
        )
        if tables[0].meanings != tables[1].meanings or not _are_equal(*cells):
            return False
    return True


def vanishing_values(source: TableSource, removed: Numbers, read_as: ReadAs) -> dict[str, int]:
    """For each column, how many distinct ids only the removed rows have in it. Raises `TableError`."""
    names = column_names(source, read_as)
    rows = open_rows(source, columns=names, texts=dict.fromkeys(names, ()), read_as=replace(read_as, codes=True))

    def values(cells: Any) -> set[str]:
        ids = set()
        for text in () if pa.types.is_nested(cells.type) else cell_texts(pc.unique(plain(cells))):
            with suppress(ValueError):
                ids.add(canonical_id(text, 0))
        return ids

    if not len(removed):
        return {}
    vanishing: dict[str, set[str]] = {name: set() for name in rows.names}
    for cells in _selected(rows.batches, removed):
        for name, own in vanishing.items():
            own |= values(cells[name])
    for batch in rows.reread(rows.names):
        stays = pa.array(~np.isin(batch.rows, removed))
        for name, own in vanishing.items():
            if own:
                own -= values(may_have_ids(plain(batch.cells[name].filter(stays)), own))
    return {name: len(own) for name, own in vanishing.items() if own}


def _selected(batches: Iterable[Batch], numbers: Numbers) -> Iterator[Any]:
    for batch in batches:
        yield batch.cells.filter(pa.array(is_among(batch.rows, numbers)))


def _pandas_layout(header: bytes) -> dict[str, str]:
    """The only metadata to keep. Any other may describe the removed rows, as R's attributes do."""
    with suppress(KeyError, TypeError, ValueError):
        stored = json.loads(header)
        layout = {key: stored[key] for key in ("columns", "column_indexes")}
        indexes = [name for name in stored["index_columns"] if isinstance(name, str)]
        return {"pandas": json.dumps({**layout, "index_columns": indexes})}
    return {}


def _reads_alike(source: TableSource, kept: Numbers, copy: TableSource, read_as: ReadAs) -> bool:
    try:
        before = open_rows(source, read_as=read_as)
        texts: dict[str, tuple[str, ...]] = {name: () for name, type_ in before.types.items() if type_ == "string"}
    except TableError:
        # Only the options of a job or study can tell how to read some column.
        texts = dict.fromkeys(column_names(source, read_as), ())
        before = open_rows(source, columns=list(texts), texts=texts, read_as=read_as)
    try:
        # Text stays text, even if only a removed row had a word in that column.
        after = open_rows(copy, columns=list(texts), texts=texts, numbers=(), read_as=read_as)
        before = open_rows(source, columns=list(texts), texts=texts, numbers=(), read_as=read_as)
        return after.broken is None and _are_equal(_selected(before.batches, kept), (b.cells for b in after.batches))
    except TableError:
        return False


def _texts(table: Any) -> dict[str, tuple[str, ...]]:
    return {field.name: () for field in table.schema if pa.types.is_string(field.type)}


def _are_equal(first: Iterable[Any], second: Iterable[Any]) -> bool:
    """Whether two series of record batches have the same cells, however they are divided and stored."""
    others = (cells for cells in second if len(cells))
    other = next(others, None)
    for cells in first:
        done = 0
        while done < len(cells):
            if other is None or other.schema.names != cells.schema.names:
                return False
            part = cells.slice(done, len(other))
            if not all(map(_are_equal_cells, part.columns, other.slice(0, len(part)).columns, strict=True)):
                return False
            done, other = done + len(part), other.slice(len(part)) or next(others, None)
    return other is None


def _are_equal_cells(first: Any, second: Any) -> bool:
    first, second = plain(first), plain(second)
    if pa.types.is_nested(first.type):
        # NaN is not equal to itself.
        return bool(first.equals(second)) or repr(first.to_pylist()) == repr(second.to_pylist())
    return bool(first.equals(second)) or cell_texts(first) == cell_texts(second)


class _Sink(io.RawIOBase):
    def __init__(self) -> None:
        self.pending = bytearray()

    def writable(self) -> bool:
        return True

    def write(self, content: Any, /) -> int:
        self.pending += content
        return len(content)


def _parquet(parts: Iterable[Any], size_bytes: int) -> Iterator[bytes]:
    """A Parquet file of tables or record batches, with zeros before its footer. If it must grow, its size doubles."""
    sink, writer, written = _Sink(), None, 0
    for part in parts:
        # A dictionary within a nested column still has the values of the removed rows.
        flat = [field.name for field in part.schema if not pa.types.is_nested(field.type)]
        writer = writer or parquet.ParquetWriter(sink, part.schema, compression="zstd", use_dictionary=flat)
        if part.num_rows:
            writer.write(part)
        written += len(sink.pending)
        yield bytes(sink.pending)
        sink.pending.clear()
    assert writer is not None, "a table has at least one batch"
    writer.close()
    needed, footer = written + len(sink.pending), int.from_bytes(sink.pending[-8:-4], "little") + 8
    while size_bytes < needed:
        size_bytes *= 2
    yield bytes(sink.pending[:-footer])
    yield from (bytes(min(1 << 20, size_bytes - at)) for at in range(needed, size_bytes, 1 << 20))
    yield bytes(sink.pending[-footer:])
