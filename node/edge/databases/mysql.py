"""Streams a query's result from MySQL or MariaDB as a prepared statement, and fails if the server reports warnings.

The server prepares only a single statement, and describes its columns before it runs. A statement that writes, such as
SELECT ... INTO OUTFILE, has no columns and is therefore never executed.
"""

import re
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pymysql
from pymysql.constants import COMMAND, CR, ER
from pymysql.protocol import FieldDescriptorPacket

from node.edge.databases.columns import Result, ResultColumn
from node.edge.databases.connection import Cancellation, Database, connect, driver_message, query_failure
from node.edge.databases.errors import DatabaseError
from node.edge.databases.mysql_rows import TIMESTAMP, Field, row_decoder
from node.edge.databases.statement import single_statement
from node.edge.databases.values import as_batch, batch_rows

BATCH_BYTES = 8 << 20
MESSAGES_SHOWN = 3
_BEGIN = (
    "SET character_set_client = utf8mb4, character_set_results = utf8mb4",
    # The server's defaults for these would cut the result and its cells.
    "SET sql_select_limit = 18446744073709551615, group_concat_max_len = GREATEST(@@group_concat_max_len, 1 << 24)",
    "START TRANSACTION READ ONLY",
)
_ZONE = "SELECT IF(@@time_zone = 'SYSTEM', @@system_time_zone, @@time_zone)"
_UTC = ("UTC", "Etc/UTC", "+00:00")
_DEPRECATIONS = (1287, 1681, 3719, 3778)
"""The codes of warnings about syntax and character sets, which change no value."""
_LOST = (CR.CR_SERVER_GONE_ERROR, CR.CR_SERVER_LOST, ER.SERVER_SHUTDOWN, 1927)
"""MariaDB sends 1927 for a killed connection."""


@contextmanager
def run_query(database: Database, connection: Any, query: str, cancellation: Cancellation) -> Iterator[Result]:
    """Prepare the query on a PyMySQL connection. It runs when the first batch is read. Raises `DatabaseError`."""
    session = _Session(database, connection, cancellation)
    cancellation.interrupt = session.kill
    try:
        yield session.prepare(query)
    except pymysql.Error as error:
        cancellation.check()
        raise session.failure(error) from None
    finally:
        cancellation.interrupt = lambda: None
        # The server would only notice the closed connection when it next sends a row.
        session.kill()


class _Session:
    """Sends the commands of the binary protocol. PyMySQL logs in, and frames and encrypts the packets."""

    def __init__(self, database: Database, connection: Any, cancellation: Cancellation) -> None:
        self._database = database
        self._connection = connection
        self._cancellation = cancellation
        self._notes: list[str] = []
        self._skipped_lines = 0
        """The empty lines before the statement, which the server doesn't count."""
        self._running: tuple[Any, ...] | None = None
        """The session's entry in the process list, while the query runs."""

    def prepare(self, query: str) -> Result:
        """Begin the transaction, and have the server check the query and name its columns."""
        ((sql_mode,),) = _fetch(self._connection, "SELECT @@sql_mode")
        statement = single_statement(query, "mysql", sql_mode.split(","))
        self._skipped_lines = len(statement) - len(statement.lstrip("\n"))
        # MySQL requires a privilege for this.
        with suppress(pymysql.OperationalError):
            _fetch(self._connection, "SET max_error_count = 65535")
        for command in _BEGIN:
            _fetch(self._connection, command)
        ((zone,),) = _fetch(self._connection, _ZONE)
        process = _processes(self._connection).get(self._connection.thread_id())
        self._connection._execute_command(COMMAND.COM_STMT_PREPARE, statement)
        handle, count, parameters, warnings = self._connection._read_packet().read_struct("<xIHHxH")
        if parameters:
            raise DatabaseError("the query has a ? outside quotes, but takes no parameters: write the value itself")
        columns = [ResultColumn(field.name) for field in self._read_fields(count)]
        self._check_warnings(warnings)
        return Result(columns, self._batches(handle, columns, process, zone), self._notes)

    def kill(self) -> None:
        """End the session from a second connection if the query still runs. Any thread may call this."""
        if (process := self._running) is None:
            return
        with suppress(DatabaseError, pymysql.Error), connect(self._database) as second:
            driver = second.connection.driver_connection
            # Behind a load balancer or after a restart, the id alone could be another client's.
            if _processes(driver).get(process[0]) == process:
                _fetch(driver, f"KILL CONNECTION {process[0]:d}")

    def failure(self, error: Any) -> DatabaseError:
        """The server's message, without the account, the database's name and the rest of the query."""
        reason = driver_message(error)
        if not self._connection.open or error.args[0] in _LOST:
            return query_failure(self._database, reason, is_lost=True)
        if syntax := re.search(r"near '(\S{0,40}).*' at line (\d+)$", str(error.args[-1]), re.DOTALL):
            place = f"at or near {syntax[1]!r}" if syntax[1] else "at the end"
            return query_failure(self._database, f"syntax error {place}", line=self._skipped_lines + int(syntax[2]))
        return query_failure(self._database, self._without_names(reason))

    def _batches(
        self, handle: int, columns: list[ResultColumn], process: tuple[Any, ...] | None, zone: str
    ) -> Iterator[list[Any]]:
        self._running = process
        self._cancellation.check()
        # No cursor, for which the server would copy the result to a temporary table, and one iteration.
        self._connection._execute_command(COMMAND.COM_STMT_EXECUTE, struct.pack("<IBI", handle, 0, 1))
        fields = self._read_fields(self._connection._read_packet().read_length_encoded_integer())
        for column, field in zip(columns, fields, strict=True):
            column.declared = field.kind
        decode, rows_max = row_decoder(fields), batch_rows(columns)
        rows, size_bytes = [], 0
        while not (packet := self._connection._read_packet()).is_eof_packet():
            content = packet.get_all_data()
            rows.append(decode(content))
            size_bytes += len(content)
            if len(rows) == rows_max or size_bytes >= BATCH_BYTES:
                yield as_batch(columns, rows)
                rows, size_bytes = [], 0
        self._running = None
        self._check_warnings(*packet.read_struct("<xH"))
        if rows:
            yield as_batch(columns, rows)
        self._notes += [note for field in fields for note in field.notes()]
        if zone not in _UTC and (local := [field.name for field in fields if field.type_code == TIMESTAMP]):
            self._notes.append(
                f"TIMESTAMP columns ({', '.join(local)}) are stored as local times in the session's time zone, "
                f"{zone}; to get UTC, see docs/databases.md#mysql-and-mariadb"
            )

    def _read_fields(self, count: int) -> list[Field]:
        packets = [self._connection._read_packet(FieldDescriptorPacket) for _ in range(count)]
        if packets:
            self._connection._read_packet()  # The end of the list.
        return [
            Field(one.name, one.type_code, one.length, one.flags, one.charsetnr, bool(one.db), one.scale)
            for one in packets
        ]

    def _check_warnings(self, count: int) -> None:
        """Where PostgreSQL reports an error, MySQL substitutes a value and warns."""
        if not count:
            return
        stored = [(*row[:2], self._without_names(row[2])) for row in _fetch(self._connection, "SHOW WARNINGS")]
        ((total,),) = _fetch(self._connection, "SHOW COUNT(*) WARNINGS")
        serious = [message for level, code, message in stored if level != "Note" and code not in _DEPRECATIONS]
        # The server stores only the first messages, so harmless ones may hide others.
        if serious or total > len(stored):
            examples = _examples(serious or [message for _, _, message in stored]) or "it stored none of them"
            raise query_failure(
                self._database,
                f"values may be wrong, because the server reported warnings ({total:,}): {examples}. Correct the "
                "query, such as by converting only valid values with CASE; see docs/databases.md#mysql-and-mariadb",
            )
        if stored and (note := f"the server reported: {_examples([row[2] for row in stored])}") not in self._notes:
            self._notes.append(note)

    def _without_names(self, message: str) -> str:
        """The message with placeholders for the account and the database."""
        if name := self._connection.db:
            name = re.escape(name.decode() if isinstance(name, bytes) else name)
            message = re.sub(rf"(?<=[ '`]){name}(?=`?\.)", "DATABASE", message)
        return re.sub(r"'[^']*'@'[^']*'", "USER", message)


def _examples(messages: list[str]) -> str:
    distinct = list(dict.fromkeys(" ".join(message.splitlines()) for message in messages))
    return "; ".join(distinct[:MESSAGES_SHOWN]) + ("; and others" if len(distinct) > MESSAGES_SHOWN else "")


def _processes(connection: Any) -> dict[int, tuple[Any, ...]]:
    """The id, user and client address of each session that the account can see, by id."""
    return {row[0]: row[:3] for row in _fetch(connection, "SHOW PROCESSLIST")}


def _fetch(connection: Any, command: str) -> list[tuple[Any, ...]]:
    with connection.cursor() as cursor:
        cursor.execute(command)
        return list(cursor.fetchall())
