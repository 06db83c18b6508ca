"""Connects to a database, and keeps its URL and password out of error messages."""

import re
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.base.extras import install_extra
from node.edge.databases.errors import DatabaseError

if TYPE_CHECKING:
    # Imported lazily: SQLAlchemy is an extra.
    from sqlalchemy import URL, Connection, Engine

MYSQL_DIALECTS = ("mysql", "mariadb")
_POSTGRESQL_DEFAULTS = {"connect_timeout": "10", "keepalives_idle": "60", "application_name": "lepton"}
"""The URL can override these. Keepalives notice a server that has vanished, and keep firewalls from closing a
connection during a long query."""
_SECRET_CHARACTERS_MIN = 4
"""Replacing a shorter password would garble a message, and thereby reveal it."""
_ADDRESS = re.compile(r"\b\d{1,3}(\.\d{1,3}){3}\b|(?<![\w:])[0-9a-f]{0,4}(:[0-9a-f]{0,4}){2,7}(?![\w:])")


@dataclass(frozen=True, slots=True)
class Database:
    """One of the `[sources]` in a member's settings."""

    name: str
    url: str = field(repr=False)
    password: str | None = field(repr=False)
    folder: Path
    """What the path of an SQLite file is relative to."""


class Cancellation:
    """Lets another thread stop a running query."""

    def __init__(self) -> None:
        self._requested = threading.Event()
        self.interrupt: Callable[[], None] = lambda: None
        """Aborts the statement in the database. Set while one runs, if the driver can do that."""

    def cancel(self) -> None:
        """Stop the query. May block while the server is told."""
        self._requested.set()
        self.interrupt()

    def check(self) -> None:
        """Raise `DatabaseError` if the query was cancelled."""
        if self._requested.is_set():
            raise DatabaseError("the query was cancelled")


def check_connection(database: Database) -> None:
    """Log in and disconnect. Raises `DatabaseError`."""
    with connect(database):
        pass


@contextmanager
def connect(database: Database) -> Iterator["Connection"]:
    """Open a connection, which never commits. Raises `DatabaseError`."""
    engine = _engine(database)
    try:
        connection = engine.connect()
    except DatabaseError:
        raise
    except Exception as error:
        # Drivers raise anything for an option of the URL that they don't know.
        raise DatabaseError(
            f"cannot connect to source {database.name}: {_connection_failure(database, error)}; "
            f"check url and password_file in [sources.{database.name}] of node.toml"
        ) from None
    try:
        yield connection
    finally:
        # Closing the socket rolls back, also in the middle of a result.
        connection.invalidate()
        connection.close()


def query_failure(database: Database, reason: str, *, is_lost: bool = False, line: int | None = None) -> DatabaseError:
    """The error for a query that the database rejected or did not finish."""
    if is_lost:
        why = f" ({reason})" if reason else ""
        return DatabaseError(f"lost the connection to source {database.name} before the last row{why}: try again")
    where = "" if line is None else f" in line {line}"
    return DatabaseError(f"the query failed on source {database.name}{where}: {_without_password(database, reason)}")


def driver_message(error: BaseException) -> str:
    """The first line of a driver's error, without the statement that SQLAlchemy appends."""
    cause = getattr(error, "orig", None) or error
    # PyMySQL's arguments are a code and the message.
    message = str(cause.args[1] if type(cause).__module__ == "pymysql.err" and cause.args[1:] else cause)
    return next(iter(message.strip().splitlines()), type(cause).__name__)


def sqlite_file(url: str, folder: Path) -> Path | None:
    """The file that an SQLite URL names; None for other databases."""
    parts = re.fullmatch(r"sqlite(?:\+\w+)?://(?:/(?:file:)?([^?]*))?(?:\?.*)?", url)
    return None if parts is None else (folder / (parts[1] or "")).absolute()


def _engine(database: Database) -> "Engine":
    is_postgresql = database.url.startswith("postgres")
    is_mysql = database.url.startswith(MYSQL_DIALECTS)
    install = install_extra("postgresql" if is_postgresql else "mysql" if is_mysql else "sql")
    try:
        from sqlalchemy import NullPool, create_engine, exc
    except ImportError:
        raise DatabaseError(f"source {database.name} needs SQLAlchemy; to install it: {install}") from None
    try:
        if (file := sqlite_file(database.url, database.folder)) is not None:
            return create_engine("sqlite://", poolclass=NullPool, creator=lambda: _open_sqlite(database, file))
        url = _parse_url(database)
        if url.get_backend_name() in MYSQL_DIALECTS:
            # Always PyMySQL: `mysql.run_query` reads its packets.
            url = url.set(drivername=f"{url.get_backend_name()}+pymysql").difference_update_query(["use_unicode"])
            if url.query.get("charset", "utf8mb4") != "utf8mb4":
                # The server would send ? for the characters that another character set lacks.
                url = url.difference_update_query(["charset", "collation"])
        if url.get_backend_name() not in ("postgres", "postgresql"):
            return create_engine(url, poolclass=NullPool)
        # Always psycopg: it can stream with COPY, and send a query so that the server accepts only one statement.
        options = {**_POSTGRESQL_DEFAULTS, **url.query, "client_encoding": "utf8"}
        return create_engine(url.set(drivername="postgresql+psycopg", query=options), poolclass=NullPool)
    except ImportError as error:
        advice = install if is_postgresql or is_mysql else "see the table in docs/databases.md"
        reason = driver_message(error)
        raise DatabaseError(f"source {database.name} needs a driver ({reason}); to install it: {advice}") from None
    except exc.NoSuchModuleError:
        raise DatabaseError(
            f"SQLAlchemy has no driver for the url of source {database.name}: check the part before ://, "
            "or install the package with that dialect"
        ) from None
    except exc.SQLAlchemyError, ValueError, TypeError:
        raise DatabaseError(
            f"the url of source {database.name} is invalid: expected DIALECT://USER@HOST:PORT/DATABASE"
        ) from None


def _parse_url(database: Database) -> "URL":
    from sqlalchemy import make_url

    return make_url(database.url).set(password=database.password)


def _open_sqlite(database: Database, file: Path) -> Any:
    if not file.is_file():
        raise DatabaseError(
            f"the SQLite file of source {database.name} does not exist: write sqlite:///PATH for a path in the "
            "member's folder, and sqlite:////PATH for an absolute one"
        )
    connection = sqlite3.connect(f"{file.as_uri()}?mode=ro", uri=True)
    try:
        # ATTACH and VACUUM INTO would create files even on a read-only connection.
        connection.setlimit(sqlite3.SQLITE_LIMIT_ATTACHED, 0)
        # SQLite only notices a file of another format when it first reads from it.
        connection.execute("PRAGMA schema_version")
    except sqlite3.Error:
        connection.close()
        raise
    return connection


def _connection_failure(database: Database, error: Exception) -> str:
    """The driver's reason, with placeholders for the parts of the URL. Users share such messages to ask for help."""
    reason = re.sub(r"^.*connection to server .*? failed: +(FATAL: +)?", "", driver_message(error))
    reason = _without_password(database, reason)
    with suppress(ValueError):
        url = _parse_url(database)
        parts = {url.host: "HOST", url.port: "PORT", url.username: "USER", url.database: "DATABASE"}
        for key, values in url.normalized_query.items():
            parts |= dict.fromkeys(values, key.upper())
        placeholders = {str(part): name for part, name in parts.items() if part}
        if placeholders:
            pattern = "|".join(map(re.escape, sorted(placeholders, key=len, reverse=True)))
            reason = re.sub(rf"(?<!\w)(?:{pattern})(?!\w)", lambda part: placeholders[part[0]], reason)
    return _ADDRESS.sub("ADDRESS", reason)


def _without_password(database: Database, message: str) -> str:
    password = database.password or ""
    return message.replace(password, "***") if len(password) >= _SECRET_CHARACTERS_MIN else message
