"""Streams a query's result from PostgreSQL with COPY, which pyarrow parses many times faster than a driver does."""

import datetime
import selectors
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import psycopg
import pyarrow as pa
import pyarrow.compute as pc
from psycopg import pq
from pyarrow import csv

from node.edge.databases.columns import DECIMAL128_DIGITS, TYPES, Result, ResultColumn
from node.edge.databases.connection import Cancellation, Database, query_failure
from node.edge.databases.errors import DatabaseError
from node.edge.databases.statement import line_of

BLOCK_BYTES = 4 << 20
"""How much CSV is parsed at a time."""
CANCEL_TIMEOUT_S = 5.0
_WAIT_S = 1.0
_BEGIN = (
    b"BEGIN READ ONLY; SET LOCAL DateStyle = ISO; SET LOCAL IntervalStyle = iso_8601; "
    b"SET LOCAL extra_float_digits = 3; SET LOCAL bytea_output = hex; SET LOCAL synchronize_seqscans = off"
)
"""Fixes the format of values, and the row at which a scan starts. TimeZone and the order of day and month stay,
because they decide what the query means."""
_PARSED = {
    "bool": TYPES["boolean"],
    **dict.fromkeys(("int2", "int4", "int8", "oid"), TYPES["integer"]),
    # A real becomes the double with the same shortest digits, as in a CSV export.
    **dict.fromkeys(("float4", "float8"), TYPES["float"]),
}
"""The types that the CSV parser converts."""
_TIMES = {"date": TYPES["date"], "timestamp": TYPES["timestamp"], "timestamptz": TYPES["zoned timestamp"]}
_TYPE_NAMES = {info.oid: info.name for info in psycopg.postgres.types}
_TYPE_HEADER_BYTES = 4
"""PostgreSQL adds this to a type's modifier."""

_Converter = Callable[[Any], Any]


@contextmanager
def run_query(database: Database, connection: Any, query: str, cancellation: Cancellation) -> Iterator[Result]:
    """Start the query on a psycopg connection. Raises `DatabaseError`."""

    def interrupt() -> None:
        with suppress(psycopg.Error):
            connection.cancel_safe(timeout=CANCEL_TIMEOUT_S)

    session = _Session(database, connection.pgconn, query, cancellation)
    cancellation.interrupt = interrupt
    try:
        description = session.describe()
        fields = [_field(description, index) for index in range(description.nfields)]
        yield Result([column for column, _, _ in fields], (_parse(block, fields) for block in session.copy()))
    finally:
        cancellation.interrupt = lambda: None
        if connection.pgconn.transaction_status == pq.TransactionStatus.ACTIVE:
            # The server would only notice the closed connection when it next sends a row.
            interrupt()


class _Session:
    """Talks to libpq directly: psycopg's own loop over COPY's rows is several times slower."""

    def __init__(self, database: Database, connection: Any, query: str, cancellation: Cancellation) -> None:
        self._database = database
        self._connection = connection
        self._query = query
        self._cancellation = cancellation

    def describe(self) -> Any:
        """Begin the transaction, and have the server check the query and describe its columns."""
        with self._reporting_loss():
            self._connection.nonblocking = 0
            self._connection.send_query(_BEGIN)
            self._finish()
            # The server prepares only a single, complete statement, so the query cannot break out of COPY (...).
            self._connection.send_prepare(b"", self._query.encode())
            self._finish(has_position=True)
            self._connection.send_describe_prepared(b"")
            return self._finish()

    def copy(self) -> Iterator[bytearray]:
        """Yield the result as CSV, in blocks of whole rows that each start with an empty line."""
        with self._reporting_loss():
            self._connection.send_query_params(f"COPY ({self._query}\n) TO STDOUT (FORMAT csv)".encode(), None)
            self._finish()
            # Without the empty line, pyarrow would drop a byte order mark from the first cell.
            block, next_row = bytearray(b"\n"), self._connection.get_copy_data
            while True:
                size, row = next_row(1)
                if size > 0:
                    block += row
                    if len(block) >= BLOCK_BYTES:
                        yield block
                        block = bytearray(b"\n")
                elif size == 0:
                    self._receive()
                else:
                    break
            # An error after some rows also ends the data, and is only reported here.
            self._finish()
            if len(block) > 1:
                yield block

    def _finish(self, *, has_position: bool = False) -> Any:
        """Wait for the last result of the current command, or the start of its rows."""
        last = None
        while True:
            while self._connection.is_busy():
                self._receive()
            if (result := self._connection.get_result()) is None:
                return last
            if result.status == pq.ExecStatus.FATAL_ERROR:
                raise self._failure(result, has_position)
            if result.status == pq.ExecStatus.COPY_OUT:
                return result
            last = result

    def _receive(self) -> None:
        self._cancellation.check()
        with selectors.PollSelector() as selector:
            selector.register(self._connection.socket, selectors.EVENT_READ)
            selector.select(_WAIT_S)
        self._connection.consume_input()

    def _failure(self, result: Any, has_position: bool) -> DatabaseError:
        # Only the primary message: the others quote the query.
        reason = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or b""
        position = result.error_field(pq.DiagnosticField.STATEMENT_POSITION) if has_position else None
        is_lost = result.error_field(pq.DiagnosticField.SEVERITY_NONLOCALIZED) != b"ERROR"
        line = None if position is None else line_of(self._query, int(position) - 1)
        return query_failure(self._database, reason.decode(errors="replace"), is_lost=is_lost, line=line)

    @contextmanager
    def _reporting_loss(self) -> Iterator[None]:
        try:
            yield
        except psycopg.OperationalError:
            raise query_failure(self._database, "", is_lost=True) from None


def _field(description: Any, index: int) -> tuple[ResultColumn, Any, _Converter | None]:
    """A column of the result, the type that it is parsed as, and what converts it after that."""
    name, type_name = description.fname(index).decode(), _TYPE_NAMES.get(description.ftype(index), "")
    if type_name in _PARSED:
        return ResultColumn(name, _PARSED[type_name]), _PARSED[type_name], None
    if type_name in _TIMES:
        column = ResultColumn(name, _TIMES[type_name])
        return column, pa.string(), partial(_times, column)
    if type_name == "numeric":
        precision, scale = divmod(description.fmod(index) - _TYPE_HEADER_BYTES, 1 << 16)
        fits = 0 <= scale <= precision <= DECIMAL128_DIGITS
        column = ResultColumn(name, pa.decimal128(precision, scale) if fits else None, kinds={"decimal"})
        return column, pa.string(), partial(_decimals, column)
    # The padding of char(n) is not part of the value.
    trim = partial(pc.utf8_rtrim, characters=" ") if type_name == "bpchar" else None
    return ResultColumn(name, pa.string()), pa.string(), trim


def _parse(block: bytearray, fields: list[tuple[ResultColumn, Any, _Converter | None]]) -> list[Any]:
    types = {str(index): parsed_as for index, (_, parsed_as, _) in enumerate(fields)}
    table = csv.read_csv(
        pa.BufferReader(pa.py_buffer(block)),
        csv.ReadOptions(column_names=list(types), skip_rows=1, use_threads=False, block_size=len(block) + 1),
        # An empty line is a NULL in a result with one column.
        csv.ParseOptions(newlines_in_values=True, ignore_empty_lines=False),
        csv.ConvertOptions(
            column_types=types,
            null_values=[""],
            strings_can_be_null=True,
            quoted_strings_can_be_null=False,
            true_values=["t"],
            false_values=["f"],
        ),
    )
    return [
        cells.combine_chunks() if convert is None else convert(cells.combine_chunks())
        for cells, (_, _, convert) in zip(table.columns, fields, strict=True)
    ]


def _decimals(column: ResultColumn, cells: Any) -> Any:
    cells = column.without_nans(cells)
    if column.fixed_type is not None:
        return cells.cast(column.fixed_type)
    column.count_digits(cells)
    return cells


def _times(column: ResultColumn, cells: Any) -> Any:
    with suppress(pa.ArrowInvalid):
        return cells.cast(column.fixed_type)
    # Before standard time, zones had offsets with seconds, which only Python parses.
    try:
        values = [None if text is None else datetime.datetime.fromisoformat(text) for text in cells.to_pylist()]
    except ValueError:
        raise DatabaseError(
            f"column {column.name} has a date that is infinite or outside the years 1 to 9999: replace it in the "
            "query, such as with NULLIF(COLUMN, 'infinity'), or cast the column to text"
        ) from None
    epoch, microsecond = datetime.datetime.fromtimestamp(0, datetime.UTC), datetime.timedelta(microseconds=1)
    return pa.array([None if value is None else (value - epoch) // microsecond for value in values], column.fixed_type)
