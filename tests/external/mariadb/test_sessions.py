"""Side effects, errors, streaming and cancellation on a real MariaDB or MySQL server."""

import time
import traceback
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from node.edge.databases import Cancellation, DatabaseError, check_connection, mysql
from node.edge.databases.snapshot import take_snapshot
from tests.tools.query_results import table_of

THOUSAND = (
    "CREATE TABLE t (n INT PRIMARY KEY); INSERT INTO t "
    "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r WHERE n < 1000) SELECT n FROM r"
)
BUSY = "SELECT SUM(a.n * b.n + c.n * d.n) AS total FROM t a, t b, t c, t d"
"""Sends nothing for hours. Unlike SLEEP, it doesn't notice a closed connection."""
ENDLESS = "SELECT REPEAT('x', 1000) AS a FROM t a, t b, t c, t d"


def wait_for_queries(server, count):
    deadline = time.monotonic() + 60
    while len(running := server.running_queries()) != count:
        assert time.monotonic() < deadline
    return running


@pytest.mark.parametrize(
    ("sql_mode", "query"),
    [
        ("", "SELECT 1 AS a INTO OUTFILE '{file}'"),
        ("", "SELECT 1 AS a INTO DUMPFILE '{file}'"),
        ("", "SELECT 1 AS a /*!50000 INTO OUTFILE '{file}' */"),
        ("", "SELECT 1 AS a /*M! INTO OUTFILE '{file}' */"),
        ("", "SELECT 1--1 AS a INTO OUTFILE '{file}'"),
        ("", "SELECT 1 AS a # it's\nINTO OUTFILE '{file}'"),
        ("", "SELECT 1 AS a -- \r'\nINTO OUTFILE '{file}'"),
        ("", r"SELECT 'it\'s' AS a INTO OUTFILE '{file}'"),
        ("", "SELECT 1.INTO OUTFILE '{file}'"),
        ("", "SELECT 1.0INTO OUTFILE '{file}'"),
        ("NO_BACKSLASH_ESCAPES", r"SELECT 'C:\' AS a INTO OUTFILE '{file}'"),
        ("ANSI_QUOTES", r"""SELECT 1 AS "a\" INTO OUTFILE '{file}' -- " """),
    ],
)
@pytest.mark.parametrize("checks_text", [True, False])
def test_no_file_is_written(server, database, set_global, monkeypatch, sql_mode, query, checks_text):
    set_global("sql_mode", f"'{sql_mode}'")
    file = server.folder / f"{server.database}.txt"
    if not checks_text:
        monkeypatch.setattr(mysql, "single_statement", lambda query, *_: query)

    # MySQL ignores MariaDB's executable comments.
    if checks_text or "/*M!" not in query or server.is_mariadb:
        with pytest.raises(DatabaseError, match=r"INTO|may run it"):
            table_of(database, query.format(file=file))

    assert not file.exists()


@pytest.mark.parametrize(
    ("sql_mode", "query", "expected"),
    [
        ("", r"SELECT 'it\'s; INTO' AS a; # into", "it's; INTO"),
        ("", "SELECT t.into AS a FROM (SELECT '100% :x ?' AS `into`) t -- for update", "100% :x ?"),
        ("NO_BACKSLASH_ESCAPES", r"SELECT CONCAT('C:\', '; into') AS a;", r"C:\; into"),
        ("ANSI", r"""SELECT "b\" || ';' AS a FROM (SELECT 'x' AS "b\") t""", "x;"),
    ],
)
def test_strings_and_comments_follow_the_servers_mode(reader, set_global, sql_mode, query, expected):
    set_global("sql_mode", f"'{sql_mode}'")

    assert table_of(reader, query).to_pylist() == [{"a": expected}]


@pytest.mark.parametrize("engine", ["InnoDB", "MyISAM"])
@pytest.mark.parametrize(
    "query", ["SELECT erase() AS a", "WITH one AS (SELECT 1) DELETE FROM t", "SELECT 1 AS a; DELETE FROM t"]
)
def test_no_table_is_changed(server, database, engine, query):
    server.execute(f"CREATE TABLE t (n INT) ENGINE = {engine}; INSERT INTO t VALUES (1)")
    server.execute("CREATE FUNCTION erase() RETURNS INT DETERMINISTIC BEGIN DELETE FROM t; RETURN 1; END")

    with pytest.raises(DatabaseError):
        table_of(database, query)

    assert server.execute("SELECT n FROM t") == [(1,)]


def test_no_sequence_advances(server, database):
    if not server.is_mariadb:
        pytest.skip("MySQL has no sequences")
    server.execute("CREATE SEQUENCE s")

    with pytest.raises(DatabaseError, match="READ ONLY"):
        table_of(database, "SELECT NEXTVAL(s) AS a")

    assert server.execute("SELECT NEXTVAL(s)") == [(1,)]


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("-- cohort\nSELECT n\nFROM t WHERE AND private_rule = 1", "in line 3: syntax error at or near 'AND'$"),
        ("SELECT n FROM", "syntax error at the end"),
        ("SELECT n FROM missing", "Table 'DATABASE.missing' doesn't exist"),
        ("SELECT * FROM mysql.user", "denied to user USER"),
        ("SELECT n FROM t WHERE n = ?", "takes no parameters"),
        ("SELECT n + 1 FROM t", "column 1 of the result has no name"),
        ("SELECT n, n FROM t", "several columns named 'n'"),
        ("SELECT n FROM t WHERE n < 0", "no rows"),
        ("SELECT n, (SELECT 1 FROM t u WHERE t.n = 1000) AS a FROM t ORDER BY n", "more than 1 row"),
    ],
)
def test_error_is_explained(server, reader, query, message):
    server.execute(THOUSAND)

    with pytest.raises(DatabaseError, match=message):
        table_of(reader, query)


def test_failed_login_shows_no_part_of_the_url(server, database):
    with pytest.raises(DatabaseError, match="warehouse: Access denied") as failure:
        check_connection(replace(database, password="not " + server.password))

    shown = "".join(traceback.format_exception(failure.value))
    assert [part for part in (server.user, server.password, server.database, "127.0.0.1") if part in shown] == []


@pytest.mark.parametrize("scheme", ["mysql", "mysql+mysqldb", "mariadb"])
def test_every_scheme_uses_pymysql(server, reader, scheme):
    if scheme == "mariadb" and not server.is_mariadb:
        pytest.skip("SQLAlchemy requires MariaDB for this scheme")

    table = table_of(replace(reader, url=reader.url.replace("mysql+pymysql", scheme)), "SELECT 1 AS a")

    assert table.to_pylist() == [{"a": 1}]


def test_large_rows_are_streamed(server, reader):
    server.execute(THOUSAND)
    query = "SELECT REPEAT('x', 250000) AS a FROM t"

    tracemalloc.start()
    try:
        snapshot = take_snapshot(reader, query, reader.folder, lambda rows: None, Cancellation())
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()

    snapshot.file.close()
    assert snapshot.rows == 1000
    assert peak_bytes < 4 * mysql.BATCH_BYTES


def test_row_larger_than_a_packet(reader):
    table = table_of(reader, "SELECT REPEAT('a', 9000000) AS a, REPEAT('b', 9000000) AS b, 1 AS c")

    assert table.to_pylist() == [{"a": "a" * 9_000_000, "b": "b" * 9_000_000, "c": 1}]


@pytest.mark.parametrize("query", [BUSY, ENDLESS, "SELECT SLEEP(1000) AS a FROM t a"])
def test_cancelling_stops_the_query_in_the_server(server, reader, query):
    server.execute(THOUSAND)
    cancellation = Cancellation()
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(take_snapshot, reader, query, reader.folder, lambda rows: None, cancellation)
        wait_for_queries(server, 1)

        cancellation.cancel()

        with pytest.raises(DatabaseError, match="cancelled"):
            running.result()
    wait_for_queries(server, 0)


def test_drivers_time_limit_stops_the_query_in_the_server(server, reader):
    server.execute(THOUSAND)

    with pytest.raises(DatabaseError, match="timed out"):
        table_of(replace(reader, url=f"{reader.url}?read_timeout=2"), BUSY)

    wait_for_queries(server, 0)


@pytest.mark.parametrize("query", [BUSY, ENDLESS])
def test_servers_time_limit_gives_no_partial_result(server, reader, query):
    server.execute(THOUSAND)
    limit = "max_statement_time=0.3" if server.is_mariadb else "max_execution_time=300"

    with pytest.raises(DatabaseError, match="exceeded"):
        table_of(replace(reader, url=f"{reader.url}?init_command=SET+{limit}"), query)


@pytest.mark.parametrize(("kind", "message"), [("QUERY", "interrupted"), ("CONNECTION", "lost the connection")])
def test_killed_query_gives_no_partial_result(server, reader, kind, message):
    server.execute(THOUSAND)
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(table_of, reader, ENDLESS)

        server.execute(f"KILL {kind} {wait_for_queries(server, 1)[0]}")

        with pytest.raises(DatabaseError, match=message):
            running.result()
