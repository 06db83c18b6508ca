"""Finds damage in an SQLite file that no row shows, but that would make a later write fail."""

import os
import sqlite3
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path


def verify_structure(path: Path, connection: sqlite3.Connection, schema: Iterable[str]) -> None:
    """Read the whole file, which the statements in `schema` have created. Raises `sqlite3.Error`."""
    if connection.execute("PRAGMA quick_check(1)").fetchall() != [("ok",)]:
        raise sqlite3.DatabaseError("its pages are inconsistent")
    stored = {statement for (statement,) in connection.execute("SELECT sql FROM sqlite_master")}
    if not stored.issuperset(schema):
        raise sqlite3.DatabaseError("the definition of a table has changed")
    if os.access(path, os.W_OK) and os.access(path.parent, os.W_OK) and _is_read_only(path):
        raise sqlite3.DatabaseError("its header forbids writing")


def _is_read_only(path: Path) -> bool:
    """Whether SQLite plans a read transaction in place of a write transaction.

    A trial write would block the daemon, and reading the header directly would release this process's locks.
    The caller's open connection keeps this one from checkpointing when it closes.
    """
    with closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=rw", uri=True)) as connection:
        connection.execute("PRAGMA user_version").fetchall()
        plan = connection.execute("EXPLAIN BEGIN IMMEDIATE").fetchall()
    return any(step[1:4] == ("Transaction", 0, 0) for step in plan)
