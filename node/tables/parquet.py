"""Reads Parquet files, normalizing each column to one Arrow type regardless of the writer."""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import cache
from itertools import groupby
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyarrow import parquet

from node.base.file_limits import (
    PARQUET_FOOTER_BYTES_MAX,
    PARQUET_LIST_MAX,
    PARQUET_NESTING_MAX,
    ROW_BYTES_MAX,
    TEXT,
    OversizedError,
    require_row_size,
    require_shape,
)
from node.base.messages import Message
from node.tables.errors import TableError, reporting_limits
from node.tables.parquet_sizes import group_sizes
from node.tables.raw import BATCH_BYTES, BATCH_CELLS, Batch, RawTable, listed
from node.tables.sources import TableSource
from node.tables.typed import to_canonical_type

_BUFFER_BYTES = 1 << 16
"""For each column."""
_READ_BYTES = 64 << 20
"""What one read may decode to, at worst."""
_TICKS_PER_SECOND = {"s": 1.0, "ms": 1e3, "us": 1e6, "ns": 1e9}
_INDEX = "__index_level_0__"
"""What pandas calls an index without a name."""


def read_parquet(source: TableSource, *, is_legacy: bool = False) -> RawTable:
    """Open a Parquet file. Unless `is_legacy`, empty text is missing and durations are seconds. Raises `TableError`."""
    with _opened(source) as table:
        require_shape(columns=table.metadata.num_columns)
        names, metadata = tuple(table.schema_arrow.names), table.schema_arrow.metadata or {}
        periods = [column.name for column in table.schema_arrow if _is_period(column)]
    index = _INDEX if _INDEX in names else None
    notes = tuple(_pandas_notes(index, metadata, periods))
    read_rows = cache(lambda part: _rows_per_read(source, part))

    def batches(part: tuple[str, ...] | None) -> Iterator[Batch]:
        for batch in _batches(source, part, read_rows(part)):
            yield batch if is_legacy else _as_in_other_formats(batch)

    def select(part: tuple[str, ...]) -> RawTable:
        return RawTable(part, lambda: batches(part))

    return RawTable(names, lambda: batches(None), notes, index_column=index, select=select, metadata=metadata)


def schema_and_rows(source: TableSource) -> tuple[Any, int]:
    """The schema of the batches that `read_parquet` yields, and the number of rows. Raises `TableError`."""
    with _opened(source) as table, _reporting_damage(source, lambda: 0):
        require_shape(columns=table.metadata.num_columns)
        columns = [to_canonical_type(pa.nulls(0, field.type)) for field in table.schema_arrow]
        cells = pa.RecordBatch.from_arrays(columns, names=table.schema_arrow.names)
        return _as_in_other_formats(Batch(np.empty(0, np.int64), cells, (), 0)).cells.schema, table.metadata.num_rows


def _pandas_notes(index: str | None, metadata: Mapping[bytes, bytes], periods: Sequence[str]) -> Iterator[str]:
    if index:
        yield Message.finding("index-skipped", "skipped the pandas index column {column}", column=index)
    if re.search(rb'"kind": ?"range", ?"name": ?"', metadata.get(b"pandas", b"")):
        yield Message.finding(
            "format-ignored",
            "pandas stored its named index outside the columns, so it is not read: call reset_index() first",
        )
    if periods:
        yield Message.finding(
            "format-ignored",
            "the pandas periods in {columns} are read as numbers, not dates: call to_timestamp() first",
            columns=listed(periods),
        )


def _is_period(column: Any) -> bool:
    """pyarrow knows the extension type only if pandas has registered it."""
    stored = (column.metadata or {}).get(b"ARROW:extension:name")
    return stored == b"pandas.period" or getattr(column.type, "extension_name", "") == "pandas.period"


def _as_in_other_formats(batch: Batch) -> Batch:
    columns, names, doubts = batch.cells.columns, batch.cells.schema.names, {}
    for at, cells in enumerate(columns):
        if pa.types.is_string(cells.type) and pc.min(pc.binary_length(cells)).as_py() == 0:
            columns[at] = pc.if_else(pc.equal(cells, ""), pa.scalar(None, pa.string()), cells)
        elif pa.types.is_duration(cells.type):
            # Each writer chooses its own unit.
            ticks = cells.view(pa.int64()).cast(pa.float64(), safe=False)
            columns[at] = pc.divide(ticks, _TICKS_PER_SECOND[cells.type.unit])
            doubts[names[at]] = Message.finding(
                "format-detected", "the durations in {column} are read as seconds", column=names[at]
            )
    return replace(batch, cells=pa.RecordBatch.from_arrays(columns, names=names), doubts=doubts) if columns else batch


@contextmanager
def _opened(source: TableSource, **options: Any) -> Iterator[Any]:
    with source.open() as file, reporting_limits(source.name):
        file.seek(max(0, source.size_bytes - 8))
        end = file.read(8)
        if end[4:] == b"PAR1" and PARQUET_FOOTER_BYTES_MAX < int.from_bytes(end[:4], "little") < source.size_bytes:
            raise OversizedError(PARQUET_FOOTER_BYTES_MAX, "bytes of metadata", "write it with larger row groups")
        try:
            table = parquet.ParquetFile(
                pa.PythonFile(file, mode="r"),
                # These two keep pyarrow from loading whole columns or row groups into memory.
                buffer_size=_BUFFER_BYTES,
                pre_buffer=False,
                # Spark's timestamps: in nanoseconds, the default, years outside 1677 to 2262 overflow silently.
                coerce_int96_timestamp_unit="us",
                page_checksum_verification=True,
                **options,
            )
        except (pa.ArrowException, OSError, UnicodeDecodeError) as error:
            if "too deeply nested" in str(error):
                raise OversizedError(PARQUET_NESTING_MAX, "levels of nesting", "flatten its columns") from error
            if "Exceeded size limit" in str(error):
                advice = "write it with fewer columns, or larger row groups"
                raise OversizedError(PARQUET_LIST_MAX, "entries in a list of its metadata", advice) from error
            raise TableError(
                Message.of("{file} is not a valid Parquet file: {reason}", file=source.name, reason=_line(error))
            ) from error
        with table:
            yield table


def _rows_per_read(source: TableSource, part: tuple[str, ...] | None) -> list[int]:
    """How many rows of each row group fit in memory. Enforces the limits before any row is used."""
    with ExitStack() as stack:
        table, file = stack.enter_context(_opened(source)), stack.enter_context(source.open())
        wanted = set(table.schema_arrow.names if part is None else part)
        leaves = [leaf for leaf, path in enumerate(table.reader.column_paths) if path[0] in wanted]
        options = {"metadata": table.metadata, "read_dictionary": leaves, "arrow_extensions_enabled": False}
        encoded = cache(lambda: stack.enter_context(_opened(source, **options)))
        with _reporting_damage(source, lambda: 0):
            sizes = group_sizes(file, source.size_bytes, table.metadata, leaves, encoded)
    most = _batch_rows(len(wanted))
    read_rows = [max(1, min(most, _READ_BYTES // max(1, size.row_bytes))) for size in sizes]
    if sum(size.text_bytes for size in sizes) > TEXT.limit(source.size_bytes):
        # The estimate may be far too high.
        text_bytes = 0
        with reporting_limits(source.name):
            for batch in _batches(source, part, read_rows):
                text_bytes += sum(
                    cells.nbytes for cells in batch.cells.columns if not pa.types.is_primitive(cells.type)
                )
                TEXT.require(text_bytes, source.size_bytes)
    return read_rows


def _batch_rows(columns: int) -> int:
    return max(1, min(1 << 14, BATCH_CELLS // max(1, columns)))


def _batches(source: TableSource, part: tuple[str, ...] | None, read_rows: Sequence[int]) -> Iterator[Batch]:
    """The columns in `part`, or all. `read_rows` is the result of `_rows_per_read`."""
    count = 0
    with _opened(source) as table, _reporting_damage(source, lambda: count):
        total = table.metadata.num_rows
        for size, groups in groupby(range(len(read_rows)), read_rows.__getitem__):
            reads = table.iter_batches(size, list(groups), columns=part, use_threads=False)
            for cells in _joined(_decoded(cells, part) for cells in reads):
                rows = np.arange(count + 1, count + 1 + cells.num_rows, dtype=np.int64)
                count += cells.num_rows
                yield Batch(rows, cells, (), source.size_bytes * count // max(1, total))
    if count != total:
        raise _damaged(source, count, f"its footer declares {total} rows")


def _decoded(cells: Any, part: tuple[str, ...] | None) -> Any:
    # A name such as a.b also selects the field b of a struct a.
    cells = cells if part is None else cells.select(part)
    # pyarrow does not check that text is UTF-8.
    cells.validate(full=True)
    columns = [to_canonical_type(column) for column in cells.columns]
    cells = pa.RecordBatch.from_arrays(columns, names=cells.schema.names)
    if cells.get_total_buffer_size() > ROW_BYTES_MAX:
        texts = (column for column in columns if column.type in (pa.string(), pa.binary()))
        lengths = (pc.binary_length(column).fill_null(0).to_numpy().astype(np.int64) for column in texts)
        require_row_size(int(np.max(sum(lengths))))
    return cells


def _joined(reads: Iterable[Any]) -> Iterator[Any]:
    """Join reads that turned out to be small."""
    pending, rows, size_bytes = [], 0, 0
    for cells in reads:
        pending.append(cells)
        rows, size_bytes = rows + cells.num_rows, size_bytes + cells.get_total_buffer_size()
        if rows + cells.num_rows > _batch_rows(cells.num_columns) or size_bytes > BATCH_BYTES:
            yield cells if len(pending) == 1 else pa.concat_batches(pending)
            pending, rows, size_bytes = [], 0, 0
    if pending:
        yield pa.concat_batches(pending)


@contextmanager
def _reporting_damage(source: TableSource, row: Callable[[], int]) -> Iterator[None]:
    try:
        yield
    except (pa.ArrowException, OSError, ValueError) as error:
        # pyarrow reports a corrupt page as an OSError without an errno. One with an errno is a real I/O error.
        if isinstance(error, OSError) and error.errno is not None:
            raise
        raise _damaged(source, row(), _line(error)) from error


def _damaged(source: TableSource, row: int, reason: str) -> TableError:
    return TableError(
        Message.of(
            "{file} is damaged after row {row} ({reason}): copy or export it again",
            file=source.name,
            row=row,
            reason=reason,
        )
    )


def _line(error: Exception) -> str:
    return str(error).splitlines()[0] if str(error) else type(error).__name__
