"""Streams a query's result through any SQLAlchemy driver, as Python values."""

import datetime
import json
import re
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from decimal import Decimal
from typing import Any

import pyarrow as pa
from sqlalchemy import Connection, CursorResult
from sqlalchemy.exc import SQLAlchemyError

from node.edge.databases.columns import Kind, Result, ResultColumn
from node.edge.databases.connection import Cancellation, Database, driver_message, query_failure
from node.edge.databases.statement import with_backticks

BATCH_CELLS = 1 << 16
BATCH_ROWS_MAX = 4_096
_READ_ONLY = {
    "sqlite": "PRAGMA query_only = ON",
    "mysql": "START TRANSACTION READ ONLY",
    "mariadb": "START TRANSACTION READ ONLY",
    "oracle": "SET TRANSACTION READ ONLY",
}
_SQLITE_DECLARATIONS: dict[str, Kind] = {
    "BOOL": "boolean",
    "INT": "integer",
    "DEC|NUMERIC": "decimal",
    "REAL|FLOA|DOUB": "float",
    "DATETIME|TIMESTAMP": "timestamp",
    "DATE": "date",
}
_ISO_TIME = re.compile(r"\d{4}-\d\d-\d\d(?P<time>[ T]\d\d:\d\d(:\d\d(\.\d{1,6})?)?(Z|[+-]\d\d(:\d\d)?)?)?", re.ASCII)
_INT64 = range(-(1 << 63), 1 << 63)
_EXACT_FLOAT_MAX = 1 << 53


@contextmanager
def run_query(database: Database, connection: Connection, query: str, cancellation: Cancellation) -> Iterator[Result]:
    """Start the query. Raises `DatabaseError`."""
    dialect, driver = connection.dialect.name, connection.connection.driver_connection
    notes = []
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
            yield Result(columns, _batches(cursor, columns), tuple(notes))
    except (SQLAlchemyError, sqlite3.Error) as error:
        is_lost = getattr(error, "connection_invalidated", False)
        raise query_failure(database, "" if is_lost else driver_message(error), is_lost=is_lost) from None
    finally:
        cancellation.interrupt = lambda: None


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


def _batches(cursor: CursorResult[Any], columns: list[ResultColumn]) -> Iterator[list[Any]]:
    while rows := cursor.fetchmany(max(1, min(BATCH_ROWS_MAX, BATCH_CELLS // len(columns)))):
        yield [_as_texts(column, values) for column, values in zip(columns, zip(*rows, strict=True), strict=True)]


def _as_texts(column: ResultColumn, values: Sequence[Any]) -> Any:
    """The values as text that Arrow can cast, with their kinds recorded in `column`."""
    texts: list[str | None] = []
    exact_numbers = []
    for value in values:
        if value is None:
            texts.append(None)
        elif isinstance(value, Decimal) and value.is_nan():
            column.nans += 1
            texts.append(None)
        else:
            kind, text = _as_text(_as_declared(value, column.declared))
            column.kinds.add(kind)
            texts.append(text)
            if kind in ("integer", "decimal"):
                exact_numbers.append(text)
                column.fits_float &= abs(value) <= _EXACT_FLOAT_MAX and not isinstance(value, Decimal)
    if exact_numbers:
        column.count_digits(pa.array(exact_numbers, pa.string()))
    return pa.array(texts, pa.string())


def _as_declared(value: Any, declared: Kind) -> Any:
    """SQLite stores booleans and decimals as plain numbers, and dates as text. Other values stay as they are."""
    if declared == "boolean" and isinstance(value, int) and value in (0, 1):
        return bool(value)
    if declared == "decimal" and isinstance(value, float):
        return Decimal(repr(value))
    if declared in ("date", "timestamp") and isinstance(value, str) and (parts := _ISO_TIME.fullmatch(value)):
        with suppress(ValueError):
            return (datetime.datetime if parts["time"] else datetime.date).fromisoformat(value)
    return value


def _as_text(value: Any) -> tuple[Kind, str]:
    match value:
        case str():
            return "text", value
        case bool():
            return "boolean", str(int(value))
        case int():
            return "integer" if value in _INT64 else "decimal", str(value)
        case float():
            return "float", repr(value)
        case Decimal():
            return "decimal", f"{value:f}"
        case datetime.datetime():
            return "timestamp" if value.utcoffset() is None else "zoned timestamp", value.isoformat(" ")
        case datetime.date():
            return "date", value.isoformat()
        case bytes() | bytearray() | memoryview():
            return "text", f"\\x{value.hex()}"
        case dict() | list():
            return "text", json.dumps(value, ensure_ascii=False, default=str)
        case _:
            return "text", str(value)
