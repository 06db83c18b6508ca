"""Writes the result of a query as Parquet to an encrypted temporary file.

The vault encrypts it from there. By then the connection is closed, and the size and the columns' types are known, so
they can be validated and confirmed before anything is added. Memory use is independent of the number of rows.
"""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
from pyarrow import parquet

from node.base.file_limits import COLUMNS_MAX
from node.edge.databases.columns import Result
from node.edge.databases.connection import MYSQL_DIALECTS, Cancellation, Database, connect
from node.edge.databases.errors import DatabaseError
from node.edge.databases.scratch import ScratchFile
from node.edge.databases.statement import check_names, single_statement

ROW_GROUP_BYTES = 8 << 20
_PARQUET_OPTIONS = {
    "compression": "zstd",
    "write_page_checksum": True,
    "store_decimal_as_integer": True,
    # Gives up early on a dictionary for ids and measurements, which would take most of the time.
    "dictionary_pagesize_limit": 32 << 10,
}


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The result of a query. The caller closes `file`."""

    file: ScratchFile
    rows: int
    columns: tuple[tuple[str, str], ...]
    """Each column's name, and Arrow's name of its type."""
    notes: tuple[str, ...]


def take_snapshot(
    database: Database, query: str, folder: Path, progress: Callable[[int], None], cancellation: Cancellation
) -> Snapshot:
    """Run the query. `folder` holds the temporary files, and `progress` receives the number of rows so far.

    The same rows in the same order give the same bytes. Raises `DatabaseError`, `OSError`.
    """
    with ExitStack() as cleanup:
        file = cleanup.enter_context(ScratchFile(folder))
        with connect(database) as connection, _run_query(database, connection, query, cancellation) as result:
            names = [column.name for column in result.columns]
            check_names(names, query)
            if len(names) > COLUMNS_MAX:
                raise DatabaseError(f"the result has {len(names)} columns; select at most {COLUMNS_MAX}")
            collected = pa.schema((column.name, column.fixed_type or pa.string()) for column in result.columns)
            rows = _write(file, collected, _counted(result, collected, progress, cancellation))
        if not rows:
            raise DatabaseError(f"the query returned no rows from source {database.name}: check its conditions")
        schema = pa.schema((column.name, column.type) for column in result.columns)
        if schema != collected:
            with file as texts:
                file = cleanup.enter_context(ScratchFile(folder))
                _write(file, schema, _cast(texts, schema, cancellation))
        cleanup.pop_all()
    notes = (*result.notes, *(note for column in result.columns for note in column.notes()))
    return Snapshot(file, rows, tuple((field.name, str(field.type)) for field in schema), notes)


def _run_query(
    database: Database, connection: Any, query: str, cancellation: Cancellation
) -> AbstractContextManager[Result]:
    # Imported here, once `connect` has reported a missing extra.
    if connection.dialect.name in MYSQL_DIALECTS:
        from node.edge.databases import mysql

        return mysql.run_query(database, connection.connection.driver_connection, query, cancellation)
    statement = single_statement(query, connection.dialect.name)
    cancellation.check()
    if connection.dialect.name == "postgresql" and connection.dialect.driver == "psycopg":
        from node.edge.databases import postgresql

        return postgresql.run_query(database, connection.connection.driver_connection, statement, cancellation)
    from node.edge.databases import generic

    return generic.run_query(database, connection, statement, cancellation)


def _counted(result: Result, schema: Any, progress: Callable[[int], None], cancellation: Cancellation) -> Iterator[Any]:
    rows = 0
    progress(rows)
    for arrays in result.batches:
        cancellation.check()
        yield pa.Table.from_arrays(arrays, schema=schema)
        rows += len(arrays[0])
        progress(rows)


def _cast(file: ScratchFile, schema: Any, cancellation: Cancellation) -> Iterator[Any]:
    with file.open() as stream, parquet.ParquetFile(pa.PythonFile(stream, mode="r"), pre_buffer=False) as table:
        for index in range(table.num_row_groups):
            cancellation.check()
            yield table.read_row_group(index, use_threads=False).cast(schema)


def _write(file: ScratchFile, schema: Any, tables: Iterable[Any]) -> int:
    """Returns the number of rows. Each row group is encoded on another thread while the next one arrives."""
    rows = 0
    writing: Future[None] | None = None
    with (
        parquet.ParquetWriter(pa.PythonFile(file, mode="w"), schema, **_PARQUET_OPTIONS) as writer,
        ThreadPoolExecutor(1, thread_name_prefix="snapshot") as pool,
    ):
        for group in _row_groups(tables):
            if writing is not None:
                writing.result()
            writing = pool.submit(writer.write_table, group)
            rows += group.num_rows
        if writing is not None:
            writing.result()
    return rows


def _row_groups(tables: Iterable[Any]) -> Iterator[Any]:
    pending, pending_bytes = [], 0
    for table in tables:
        pending.append(table)
        pending_bytes += table.nbytes
        if pending_bytes >= ROW_GROUP_BYTES:
            yield pa.concat_tables(pending)
            pending, pending_bytes = [], 0
    if pending:
        yield pa.concat_tables(pending)
