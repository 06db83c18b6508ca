"""Snapshots from a real PostgreSQL server. The oracle is psycopg's own conversion of the rows."""

import datetime
import math
import socket
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from decimal import Decimal

import pyarrow as pa
import pytest

from node.edge.databases import Cancellation, DatabaseError, check_connection, generic, postgresql
from node.edge.databases.connection import connect
from node.edge.databases.snapshot import take_snapshot
from tests.tools.postgres import USER
from tests.tools.query_results import database_of, snapshot_of, table_of

pytestmark = pytest.mark.tier("ci")

TYPED = r"""
SELECT * FROM (VALUES
    (9223372036854775807, 1::int2, true, 12345678901234.5678::numeric(18, 4), 1 / 3.0, 0.1::float8 + 0.2::float8,
     0.1::real, date '9999-12-31', timestamp '2024-03-04 05:06:07.000001', timestamptz '2024-03-31 01:30:00+05:45',
     E'\uFEFFa,"b"\r\n\\.\nü'),
    (-9223372036854775808, -2, false, -0.0001, 1e20, '-Infinity', 1e30, '0001-01-01', '1969-12-31 23:59:59.5',
     '1880-01-01 12:00:00+00', ''),
    (NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL)
) AS t (id, small, flag, amount, ratio, double, single, day, local, moment, note)
"""
MANY = "SELECT n, md5(n::text) AS hash FROM generate_series(1, 20000) n"
ENDLESS = "SELECT generate_series(1, 1000000000) AS n"


@pytest.fixture
def database(postgres, tmp_path):
    return database_of(postgres, tmp_path)


@pytest.fixture
def small_blocks(monkeypatch):
    monkeypatch.setattr(postgresql, "BLOCK_BYTES", 10_000)
    monkeypatch.setattr("node.edge.databases.snapshot.ROW_GROUP_BYTES", 30_000)


def test_types_survive_whatever_the_servers_output_settings(postgres, database):
    expected = postgres.execute(TYPED)
    for setting in (
        "DateStyle='German'",
        "TimeZone='Europe/Berlin'",
        "extra_float_digits=-5",
        "client_encoding=LATIN1",
    ):
        postgres.execute(f"ALTER DATABASE {postgres.database} SET {setting}")

    table = table_of(database, TYPED)

    assert [tuple(row.values()) for row in table.to_pylist()] == expected
    assert [str(type_) for type_ in table.schema.types] == [
        *("int64", "int64", "bool", "decimal128(38, 4)", "decimal256(76, 20)", "double", "double", "date32[day]"),
        *("timestamp[us]", "timestamp[us, tz=UTC]", "string"),
    ]


def test_generic_path_reads_the_same_values(postgres, database):
    with connect(database) as connection, generic.run_query(database, connection, TYPED, Cancellation()) as result:
        (batch,) = result.batches

    columns = [cells.cast(column.type).to_pylist() for cells, column in zip(batch, result.columns, strict=True)]
    assert list(zip(*columns, strict=True)) == postgres.execute(TYPED)
    assert "has no read-only transactions" in result.notes[0]


def test_query_keeps_the_servers_time_zone_and_date_order(postgres, database):
    postgres.execute(f"ALTER DATABASE {postgres.database} SET TimeZone = 'Asia/Kathmandu'")
    postgres.execute(f"ALTER DATABASE {postgres.database} SET DateStyle = 'SQL, DMY'")
    query = "SELECT t::date AS day, t, date '03/04/2024' AS typed FROM (SELECT timestamptz '2024-01-01 23:00Z' AS t) s"

    (row,) = table_of(database, query).to_pylist()

    moment = datetime.datetime(2024, 1, 1, 23, tzinfo=datetime.UTC)
    assert row == {"day": datetime.date(2024, 1, 2), "t": moment, "typed": datetime.date(2024, 4, 3)}


def test_other_types_become_text(postgres, database):
    postgres.execute("CREATE TYPE mood AS ENUM ('ok'); CREATE DOMAIN score AS numeric(5, 2)")
    query = r"""SELECT time '24:00' AS t, timetz '01:02+03' AS tz, interval '1 month 2 days 3.5 s' AS span,
        '00000000-0000-0000-0000-000000000001'::uuid AS id, '{"a": 1}'::jsonb AS j, 'ok'::mood AS mood,
        ARRAY[1, NULL] AS list, '\x00ff'::bytea AS raw, ' a'::char(5) AS code, 1.5::score AS score"""

    (row,) = table_of(database, query).to_pylist()

    assert list(row.values()) == [
        *("24:00:00", "01:02:00+03", "P1M2DT3.5S", "00000000-0000-0000-0000-000000000001", '{"a": 1}', "ok"),
        *("{1,NULL}", r"\x00ff", " a", Decimal("1.50")),
    ]


@pytest.mark.usefixtures("small_blocks")
def test_late_values_and_empty_columns_keep_their_types(database):
    query = """SELECT CASE WHEN n > 9000 THEN n END AS late, NULL::date AS never, NULL::numeric AS no_amount,
        CASE WHEN n = 10000 THEN 1e-12 ELSE n END AS fraction FROM generate_series(1, 10000) n"""

    table = table_of(database, query)

    assert table.schema.types == [pa.int64(), pa.date32(), pa.decimal128(38, 0), pa.decimal128(38, 12)]
    assert table["late"].to_pylist() == [None] * 9000 + list(range(9001, 10001))
    assert table["fraction"].to_pylist() == [*range(1, 10000), Decimal("1e-12")]


@pytest.mark.parametrize("values", [["\ufeffa", None, "", "\\.", "\n", None], [None, None]])
def test_single_column_keeps_null_and_empty_rows(database, values):
    rows = ", ".join("(NULL)" if value is None else f"('{value}')" for value in values)

    assert table_of(database, f"SELECT a::text FROM (VALUES {rows}) t (a)")["a"].to_pylist() == values


def test_numbers_that_no_decimal_holds_are_reported(database):
    query = """SELECT a::numeric(4, 1), b::numeric, d::float8, e::numeric(50, 2)
        FROM (VALUES ('NaN', '1e80', 'NaN', '1e45'), ('1.5', '2', '4', '5')) t (a, b, d, e)"""

    table, snapshot = snapshot_of(database, query)

    assert table.drop_columns("d").to_pydict() == {
        "a": [None, Decimal("1.5")],
        "b": [str(10**80), "2"],
        "e": [10**45, 5],
    }
    assert math.isnan(table["d"][0].as_py())
    assert table.schema.field("a").type == pa.decimal128(4, 1)
    assert [note.split(" is ")[0] for note in snapshot.notes] == ["NaN in column a", "column b"]


@pytest.mark.parametrize("type_", ["date", "timestamp", "timestamptz"])
@pytest.mark.parametrize("value", ["infinity", "-infinity", "0044-03-15 BC", "10000-01-01"])
def test_date_outside_the_calendar_is_an_error(postgres_server, tmp_path, type_, value):
    with pytest.raises(DatabaseError, match=r"column valid_to has a date that is infinite.*NULLIF"):
        table_of(database_of(postgres_server, tmp_path), f"SELECT '{value}'::{type_} AS valid_to")


def test_query_text_is_sent_as_written(database):
    query = """-- it's a cohort; of one
        /* nested /* comment; */ ; */
        SELECT '50%;--' AS "a;b", ':name %s %(x)s'::text AS b, $x$;'$x$ AS c, E'\\';' AS d, 7 % 4 AS e -- why
        ; -- done
        /* end */ ;"""

    (row,) = table_of(database, query).to_pylist()

    assert row == {"a;b": "50%;--", "b": ":name %s %(x)s", "c": ";'", "d": "';", "e": 3}


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ("DELETE FROM visits RETURNING id", "read-only transaction"),
        ("WITH gone AS (DELETE FROM visits RETURNING id) SELECT * FROM gone", "read-only transaction"),
        ("SELECT purge() AS n", "read-only transaction"),
        ("SELECT nextval('ids') AS n", "read-only transaction"),
        ("SELECT set_config('transaction_read_only', 'off', true) AS a, purge() AS n", "before any query"),
        ("COMMIT; DELETE FROM visits", "multiple commands"),
        ("SELECT 1 AS a) TO STDOUT; COMMIT; DELETE FROM visits; COPY (SELECT 1", "syntax error"),
        ("SELECT * INTO copied FROM visits", "not supported"),
    ],
)
def test_server_rejects_writes_without_the_clients_checks(postgres, database, query, reason):
    postgres.execute(
        "CREATE TABLE visits AS SELECT 1 AS id; CREATE SEQUENCE ids;"
        "CREATE FUNCTION purge() RETURNS int LANGUAGE sql AS 'DELETE FROM visits RETURNING id'"
    )

    with connect(database) as connection:
        run = postgresql.run_query(database, connection.connection.driver_connection, query, Cancellation())
        with pytest.raises(DatabaseError, match=reason), run as result:
            list(result.batches)

    assert postgres.execute("SELECT id, to_regclass('copied'), nextval('ids') FROM visits") == [(1, None, 1)]


@pytest.mark.usefixtures("small_blocks")
@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("-- a\nSELECT 'secret' AS a,\n  agee", 'warehouse in line 3: column "agee" does not exist'),
        ("SELECT 'secret' AS a WHERE false", "returned no rows"),
        ("SELECT 'secret' AS a, 1 / (n - 9000) AS b FROM generate_series(1, 9999) n", "division by zero"),
        ("SELECT 'secret' AS a, 1 + 1", "column 2 of the result has no name"),
        ("SELECT 'secret' AS a, 1 AS a", "several columns named 'a'"),
        ("SELECT 'secret' AS a, 'Infinity'::numeric AS b", "column b has an infinite decimal"),
        ("SELECT FROM generate_series(1, 3)", "no columns"),
    ],
)
def test_bad_query_is_explained_without_quoting_it(database, query, message):
    with pytest.raises(DatabaseError, match=message) as error:
        table_of(database, query)

    assert "secret" not in "".join(traceback.format_exception(error.value))


def test_connection_errors_name_no_part_of_the_url(postgres, database):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        port = closed.getsockname()[1]
        failures = {
            'password authentication failed for user "USER"': replace(database, password="wrong-password"),
            "no password supplied": replace(database, password=None),
            'database "DATABASE" does not exist': replace(database, url=f"{database.url}x"),
            "Connection refused": replace(database, url=database.url.replace(f":{postgres.port}", f":{port}")),
            "invalid connection option": replace(database, url=f"{database.url}?unknown=1"),
        }
        for reason, broken in failures.items():
            with pytest.raises(DatabaseError, match=f"cannot connect to source warehouse: .*{reason}") as error:
                check_connection(broken)

            shown = str(error.value) + repr(broken)
            secrets = (USER, "127.0.0.1", str(port), str(postgres.port), postgres.database, "wrong-password")
            assert [secret for secret in secrets if secret in shown] == []
            assert error.value.__suppress_context__


@pytest.mark.tier("release")
def test_connection_lost_halfway_is_an_error(postgres, database):
    def disconnect(rows):
        if rows:
            postgres.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'lepton'")

    with pytest.raises(DatabaseError, match="lost the connection to source warehouse"):
        snapshot_of(database, ENDLESS, disconnect)


def test_cancelling_stops_the_query_in_the_server(postgres, database):
    def wait_for_sleepers(count):
        deadline = time.monotonic() + 60
        while postgres.execute("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") != [(count,)]:
            assert time.monotonic() < deadline

    cancellation, query = Cancellation(), "SELECT pg_sleep(200)::text AS a"
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(take_snapshot, database, query, database.folder, lambda rows: None, cancellation)
        wait_for_sleepers(1)
        cancellation.cancel()

        with pytest.raises(DatabaseError, match="cancel"):
            running.result()
    wait_for_sleepers(0)


@pytest.mark.usefixtures("small_blocks")
def test_same_rows_give_the_same_digest_and_progress_counts_them(database):
    counts = []

    first, second = snapshot_of(database, MANY, counts.append)[1], snapshot_of(database, MANY)[1]

    assert first.file.digest == second.file.digest != snapshot_of(database, f"{MANY} LIMIT 19999")[1].file.digest
    assert counts == sorted(set(counts))
    assert (counts[0], counts[-1], first.rows) == (0, 20_000, 20_000)
    assert len(counts) > 10
