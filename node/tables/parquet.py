"""Reads Parquet files, normalizing each column to one Arrow type regardless of the writer."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import numpy as np
import pyarrow as pa
from pyarrow import parquet

from node.tables.errors import TableError
from node.tables.raw import BATCH_CELLS, Batch, RawTable
from node.tables.sources import TableSource
from node.tables.typed import to_canonical_type

_BUFFER_BYTES = 1 << 16
"""For each column."""
_INDEX = "__index_level_0__"
"""What pandas calls an index without a name."""


def read_parquet(source: TableSource) -> RawTable:
    """Open a Parquet file. Raises `TableError`."""
    with _opened(source) as table:
        names = tuple(table.schema_arrow.names)
    index = _INDEX if _INDEX in names else None
    notes = (f"skipped the pandas index column {_INDEX}",) if index else ()

    def select(part: tuple[str, ...]) -> RawTable:
        return RawTable(part, lambda: _batches(source, part, is_part=True))

    return RawTable(names, lambda: _batches(source, names), notes, index_column=index, select=select)


@contextmanager
def _opened(source: TableSource) -> Iterator[Any]:
    with source.open() as file:
        try:
            table = parquet.ParquetFile(
                pa.PythonFile(file, mode="r"),
                # These two keep pyarrow from loading whole columns or row groups into memory.
                buffer_size=_BUFFER_BYTES,
                pre_buffer=False,
                # Spark's timestamps: in nanoseconds, the default, years outside 1677 to 2262 overflow silently.
                coerce_int96_timestamp_unit="us",
                page_checksum_verification=True,
            )
        except (pa.ArrowException, OSError, UnicodeDecodeError) as error:
            raise TableError(f"{source.name} is not a valid Parquet file: {_line(error)}") from error
        with table:
            yield table


def _batches(source: TableSource, names: tuple[str, ...], *, is_part: bool = False) -> Iterator[Batch]:
    size = max(1, min(1 << 14, BATCH_CELLS // max(1, len(names))))
    count = 0
    with _opened(source) as table:
        total = table.metadata.num_rows
        try:
            for cells in table.iter_batches(size, columns=names if is_part else None, use_threads=False):
                # A name such as a.b also selects the field b of a struct a.
                cells = cells.select(names) if is_part else cells
                # pyarrow does not check that text is UTF-8.
                cells.validate(full=True)
                rows = np.arange(count + 1, count + 1 + cells.num_rows, dtype=np.int64)
                cells = pa.RecordBatch.from_arrays([to_canonical_type(column) for column in cells.columns], names=names)
                count += cells.num_rows
                yield Batch(rows, cells, (), source.size_bytes * count // max(1, total))
        except (pa.ArrowException, OSError, UnicodeDecodeError) as error:
            # pyarrow reports a corrupt page as an OSError without an errno. One with an errno is a real I/O error.
            if isinstance(error, OSError) and error.errno is not None:
                raise
            raise _damaged(source, count, _line(error)) from error
    if count != total:
        raise _damaged(source, count, f"its footer declares {total} rows")


def _damaged(source: TableSource, row: int, reason: str) -> TableError:
    return TableError(f"{source.name} is damaged after row {row} ({reason}): copy or export it again")


def _line(error: Exception) -> str:
    return str(error).splitlines()[0] if str(error) else type(error).__name__
