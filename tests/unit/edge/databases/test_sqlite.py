"""Snapshots from SQLite, whose values have types of their own, through the path that all other dialects take."""

import datetime
import os
import re
import sqlite3
import sys
from contextlib import closing
from dataclasses import replace
from decimal import Decimal

import pyarrow as pa
import pytest
from sqlalchemy.exc import DBAPIError

from node.base.extras import install_extra
from node.edge.databases import Cancellation, Database, DatabaseError, check_connection
from node.edge.databases.connection import connect
from node.edge.databases.snapshot import take_snapshot
from tests.tools.query_results import snapshot_of, table_of

pytestmark = pytest.mark.tier("ci")

NULLS = 5_000
DAY = datetime.date(2024, 2, 29)
NOON = datetime.datetime(2024, 2, 29, 12, 0, 0, 5)


def create(folder, declaration="INTEGER", values=(1,)):
    with closing(sqlite3.connect(folder / "my clinic#1.db")) as connection, connection:
        connection.execute(f"CREATE TABLE visits (a {declaration})")
        connection.executemany("INSERT INTO visits VALUES (?)", [(value,) for value in values])
    return Database("clinic", "sqlite:///my clinic#1.db", None, folder)


@pytest.mark.parametrize(
    ("declaration", "stored", "type_", "expected"),
    [
        ("BIGINT", [2**63 - 1, -(2**63)], pa.int64(), None),
        ("INTEGER", [1] * NULLS + [2.5], pa.float64(), None),
        ("INTEGER", [2**53 + 1, 2.5], pa.string(), ["9007199254740993", "2.5"]),
        ("INTEGER", [1] * NULLS + ["unknown"], pa.string(), ["1"] * NULLS + ["unknown"]),
        ("REAL", [0.1 + 0.2, 1e-300, float("inf")], pa.float64(), None),
        ("TEXT", ["007", "", "a\nb", "2024-02-29"], pa.string(), None),
        ("BLOB", [b"\0\xff"], pa.string(), ["\\x00ff"]),
        ("BOOLEAN", [1, 0], pa.bool_(), [True, False]),
        ("BOOLEAN", [1, 0, 9], pa.int64(), None),
        ("DECIMAL(10, 2)", [19.99, 5, 1e-7], pa.decimal128(38, 7), [Decimal("19.99"), 5, Decimal("1e-7")]),
        ("DATE", ["2024-02-29"], pa.date32(), [DAY]),
        ("DATE", ["2024-02-29", "2023-02-29"], pa.string(), None),
        ("DATETIME", ["2024-02-29", str(NOON)], pa.timestamp("us"), [datetime.datetime(2024, 2, 29), NOON]),
        (
            "TIMESTAMP",
            ["2024-02-29T14:00:00.000005+02:00"],
            pa.timestamp("us", "UTC"),
            [NOON.replace(tzinfo=datetime.UTC)],
        ),
        ("TIMESTAMP", ["2024-02-29 12:00:00+02:00", "2024-02-29 12:00:00"], pa.string(), None),
        ("TIMESTAMP", ["2024-02-29 12:00:00.123456789"], pa.string(), None),
        ("DATE", [], pa.date32(), None),
        ("", [], pa.string(), None),
    ],
)
def test_type_is_chosen_from_all_rows(tmp_path, declaration, stored, type_, expected):
    database = create(tmp_path, declaration, [None] * NULLS + stored)

    table = table_of(database, "SELECT a FROM visits; -- all")

    assert table["a"].type == type_
    assert table["a"].to_pylist() == [None] * NULLS + (expected or stored)


def test_mixed_column_is_reported(tmp_path):
    _, snapshot = snapshot_of(create(tmp_path, values=(1, "n/a")), "SELECT * FROM visits")

    (note,) = snapshot.notes
    assert "column a is stored as text, because no other type holds all its integer and text values" in note


@pytest.mark.parametrize(
    "statement",
    ["DELETE FROM visits", "ATTACH '{}/new.db' AS new", "VACUUM INTO '{}/new.db'", "SELECT 1; DELETE FROM visits"],
)
def test_sqlite_rejects_writes_without_the_clients_checks(tmp_path, statement):
    database = create(tmp_path)
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}

    with connect(database) as connection, pytest.raises(DBAPIError, match=r"readonly|too many attached|one statement"):
        connection.exec_driver_sql(statement.format(tmp_path))

    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("WITH t AS (SELECT 1) DELETE FROM visits RETURNING a", "syntax error"),
        ("SELECT agee FROM visits", "the query failed on source clinic: no such column: agee$"),
        ("SELECT a FROM visits WHERE a = 2", "returned no rows"),
        ("SELECT a, a FROM visits", "several columns named 'a'"),
        # The column's name would be its SQL text, and names are published.
        ("SELECT a, a IN (201826, 439727) FROM visits", "column 2 of the result has no name"),
        ("SELECT * FROM (SELECT count(*) FROM visits)", "column 1 of the result has no name"),
        ("SELECT CAST(x'ff' AS TEXT) AS a", "Could not decode to UTF-8"),
    ],
)
def test_bad_query_is_explained(tmp_path, query, message):
    with pytest.raises(DatabaseError, match=message):
        table_of(create(tmp_path), query)


def test_query_text_is_sent_as_written(tmp_path):
    query = """SELECT '5%; :name ?' AS [a;b], a % 2 AS "weight (kg)" FROM visits /* ; */;"""

    assert table_of(create(tmp_path), query).to_pylist() == [{"a;b": "5%; :name ?", "weight (kg)": 1}]


def test_absolute_path(tmp_path):
    database = replace(create(tmp_path), url=f"sqlite:///{tmp_path}/my clinic#1.db", folder=tmp_path / "elsewhere")

    check_connection(database)


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("sqlite:///mistyped.db", "the SQLite file of source clinic does not exist"),
        ("sqlite://", "does not exist"),
        ("sqlite:///notes.txt", "file is not a database"),
        ("nosuch://user@host/db", "SQLAlchemy has no driver for the url of source clinic"),
        ("oracle+oracledb://user@host/db", "needs a driver .*oracledb"),
        ("postgresql://user@host:port/db", "the url of source clinic is invalid"),
    ],
)
def test_bad_url_is_explained_and_creates_nothing(tmp_path, monkeypatch, url, message):
    (tmp_path / "notes.txt").write_text("not a database\n" * 20)
    monkeypatch.setitem(sys.modules, "oracledb", None)

    with pytest.raises(DatabaseError, match=message):
        check_connection(Database("clinic", url, None, tmp_path))

    assert os.listdir(tmp_path) == ["notes.txt"]


@pytest.mark.parametrize(
    ("module", "url", "extra"),
    [("sqlalchemy", "sqlite:///a.db", "sql"), ("psycopg", "postgresql://user@host/db", "postgresql")],
)
def test_missing_extra_is_named(tmp_path, monkeypatch, module, url, extra):
    monkeypatch.setitem(sys.modules, module, None)

    with pytest.raises(DatabaseError, match=re.escape(install_extra(extra))):
        table_of(Database("clinic", url, None, tmp_path), "SELECT 1 AS a")


def test_temporary_file_is_encrypted_and_has_no_name(tmp_path):
    database = create(tmp_path, "TEXT", ["Ada Lovelace"])

    snapshot = take_snapshot(database, "SELECT a FROM visits", tmp_path, lambda rows: None, Cancellation())

    with snapshot.file as file:
        on_disk, plain = os.pread(file.fileno(), 1 << 20, 0), file.read_at(0, 1 << 20)
        assert os.fstat(file.fileno()).st_nlink == 0
        assert file.read_at(21, 40) == plain[21:61]
    assert len(on_disk) == len(plain)
    assert [(text in plain, text in on_disk) for text in (b"Ada Lovelace", b"PAR1")] == [(True, False)] * 2


def test_misspelt_quoted_name_is_an_error_and_not_a_constant(tmp_path):
    with pytest.raises(DatabaseError, match=r"no such column: b .a string needs single quotes"):
        table_of(create(tmp_path), 'SELECT a, "b" AS c FROM visits')


def test_quoted_names_may_contain_quotes(tmp_path):
    query = """SELECT "x""`y" AS x, '"b"' AS "c" /* "d" */ FROM (SELECT v."a" AS "x""`y" FROM "visits" v)"""

    assert table_of(create(tmp_path), query).to_pylist() == [{"x": 1, "c": '"b"'}]
