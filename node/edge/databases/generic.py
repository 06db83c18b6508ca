"""Streams a query's result through any SQLAlchemy driver, as Python values."""

import datetime
import re
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from sqlalchemy import Connection, CursorResult
from sqlalchemy.exc import SQLAlchemyError

from node.edge.databases.columns import Kind, Result, ResultColumn
from node.edge.databases.connection import Cancellation, Database, driver_message, query_failure
from node.edge.databases.statement import with_backticks
from node.edge.databases.values import as_batch, batch_rows

_READ_ONLY = {"sqlite": "PRAGMA query_only = ON", "oracle": "SET TRANSACTION READ ONLY"}
_MICROSECOND_DIGITS = 6
_SQLITE_DECLARATIONS: dict[str, Kind] = {
    "BOOL": "boolean",
    "INT": "integer",
    "DEC|NUMERIC": "decimal",
    "REAL|FLOA|DOUB": "float",
    "DATETIME|TIMESTAMP": "timestamp",
    "DATE": "date",
}


@contextmanager
def run_query(database: Database, connection: Connection, query: str, cancellation: Cancellation) -> Iterator[Result]:
    """Start the query. Raises `DatabaseError`."""
    dialect, driver = connection.dialect.name, connection.connection.driver_connection
    notes: list[str] = []
    declared: list[Kind] = []
    try:
        if isinstance(driver, sqlite3.Connection):
            cancellation.interrupt = driver.interrupt
            declared = _declared_kinds(driver, query)
            _check_quoted_names(driver, query)
        if dialect in _READ_ONLY:
            connection.exec_driver_sql(_READ_ONLY[dialect])
        else:
            notes.append(
                f"source {database.name} has no read-only transactions, so the query's was only rolled back; "
                "use an account that can only read"
            )
        # Without parameters, the driver gives % and :name no meaning.
        options = {"no_parameters": True, "stream_results": True}
        with connection.exec_driver_sql(query, execution_options=options) as cursor:
            columns = [ResultColumn(name) for name in (cursor.keys() if cursor.returns_rows else ())]
            for column, kind in zip(columns, declared, strict=False):
                column.declared = kind
            yield Result(columns, _batches(cursor, columns, dialect, notes), notes)
    except (SQLAlchemyError, sqlite3.Error) as error:
        is_lost = getattr(error, "connection_invalidated", False)
        raise query_failure(database, "" if is_lost else driver_message(error), is_lost=is_lost) from None
    finally:
        cancellation.interrupt = lambda: None


def driver_losses(dialect: str, column: ResultColumn, description: Sequence[Any]) -> Iterator[str]:
    """Notes on what the driver dropped from a column's values. `description` is the column's, as in PEP 249."""
    type_code, scale = description[1], description[5]
    if dialect == "oracle" and getattr(type_code, "name", None) in ("DB_TYPE_TIMESTAMP_TZ", "DB_TYPE_TIMESTAMP_LTZ"):
        yield (
            f"Oracle's driver drops the time zone of column {column.name}, so its times may be in different zones; "
            "to get UTC, select SYS_EXTRACT_UTC(COLUMN)"
        )
    is_time = type_code is datetime.time or bool(column.kinds & {"timestamp", "zoned timestamp"})
    # Not every driver reports a scale. That of datetimeoffset is 7 by default.
    is_finer = scale > _MICROSECOND_DIGITS if scale is not None else "zoned timestamp" in column.kinds
    if dialect in ("oracle", "mssql") and is_time and is_finer:
        yield (
            f"the driver cuts the times in column {column.name} to microseconds; to keep all digits, convert the "
            "column to text in the query"
        )


def _declared_kinds(connection: sqlite3.Connection, query: str) -> list[Kind]:
    """The types in the tables' definitions. Python's driver doesn't report them for a query, but a view has them."""
    connection.execute(f"CREATE TEMP VIEW lepton_result AS {query}")
    declarations = [row[2].upper() for row in connection.execute("PRAGMA temp.table_info(lepton_result)")]
    return [
        next((kind for pattern, kind in _SQLITE_DECLARATIONS.items() if re.search(pattern, declaration)), "text")
        for declaration in declarations
    ]


def _check_quoted_names(connection: sqlite3.Connection, query: str) -> None:
    """SQLite reads a double-quoted name that matches no column as a string, so a typo would become a constant."""
    try:
        connection.execute(f"EXPLAIN {with_backticks(query)}").close()
    except sqlite3.OperationalError as error:
        if not str(error).startswith("no such column"):
            raise
        raise sqlite3.OperationalError(f"{error} (a string needs single quotes)") from None


def _batches(
    cursor: CursorResult[Any], columns: list[ResultColumn], dialect: str, notes: list[str]
) -> Iterator[list[Any]]:
    descriptions = cursor.cursor.description
    while rows := cursor.fetchmany(batch_rows(columns)):
        yield as_batch(columns, rows)
    for column, description in zip(columns, descriptions, strict=True):
        notes.extend(driver_losses(dialect, column, description))
