"""The values and warnings of a real MariaDB or MySQL server. Run with scripts/test --with mariadb."""

import datetime
import json
from dataclasses import replace
from decimal import Decimal

import numpy as np
import pytest

from node.edge.databases import DatabaseError
from tests.tools.query_results import snapshot_of, table_of

WIDEST = "9" * 35 + "." + "9" * 30
FIRST_MOMENT = datetime.datetime(1000, 1, 1)
TYPES = [
    ("TINYINT(1)", "-128, 2", "int64", [-128, 2]),
    ("TINYINT UNSIGNED", "255", "int64", [255]),
    ("SMALLINT", "-32768", "int64", [-32768]),
    ("MEDIUMINT", "-8388608, 8388607", "int64", [-8388608, 8388607]),
    ("MEDIUMINT UNSIGNED", "16777215", "int64", [16777215]),
    ("INT UNSIGNED", "4294967295", "int64", [4294967295]),
    ("INT(5) ZEROFILL", "501", "int64", [501]),
    ("BIGINT", f"{-(2**63)}, {2**63 - 1}", "int64", [-(2**63), 2**63 - 1]),
    ("BIGINT UNSIGNED", "7", "int64", [7]),
    ("BIGINT UNSIGNED", f"1, {2**64 - 1}", "decimal128(38, 0)", [1, 2**64 - 1]),
    ("DECIMAL(65, 30)", f"{WIDEST}, -{WIDEST}", "decimal256(76, 30)", [Decimal(WIDEST), Decimal(f"-{WIDEST}")]),
    ("DECIMAL(65)", "9" * 65, "decimal256(76, 0)", [10**65 - 1]),
    ("DECIMAL(6, 2) ZEROFILL", "4.1", "decimal128(38, 2)", [Decimal("4.10")]),
    ("FLOAT", "1234567, 12345.67, 4.1, 109.8828125", "double", [1234567, 12345.67, 4.1, 109.88281]),
    ("FLOAT", "123456792", "double", [123456792]),
    ("FLOAT(12, 2)", "1234567.25, 2500000.75", "double", [1234567.25, 2500000.75]),
    ("FLOAT(7, 2)", "12345.67", "double", [12345.67]),
    ("DOUBLE", "0.30000000000000004, 1.7976931348623157e308", "double", [0.1 + 0.2, 1.7976931348623157e308]),
    ("BIT(1)", "1, 0", "bool", [True, False]),
    ("BIT(8)", "49, 0, 255", "int64", [49, 0, 255]),
    ("BIT(10)", "513", "int64", [513]),
    ("BIT(64)", f"{2**64 - 1}", "decimal128(38, 0)", [2**64 - 1]),
    ("YEAR", "1901, 2155", "int64", [1901, 2155]),
    ("DATE", "'0001-01-01', '9999-12-31'", "date32[day]", [datetime.date.min, datetime.date.max]),
    (
        "DATETIME(6)",
        "'1000-01-01', '9999-12-31 23:59:59.999999'",
        "timestamp[us]",
        [FIRST_MOMENT, datetime.datetime.max],
    ),
    ("DATETIME(1)", "'1000-01-01 00:00:00.8'", "timestamp[us]", [FIRST_MOMENT.replace(microsecond=800_000)]),
    ("TIME", "'-838:59:59', '-00:30:00', 0, '24:00:00'", "string", ["-838:59:59", "-00:30:00", "00:00:00", "24:00:00"]),
    ("TIME(2)", "'19:04:59.09', '-00:00:00.5', '100:00:10'", "string", ["19:04:59.09", "-00:00:00.5", "100:00:10"]),
    ("ENUM('2', '1', '')", "'1', ''", "string", ["1", ""]),
    ("SET('a', 'b')", "'b,a', ''", "string", ["a,b", ""]),
    ("CHAR(5)", "' a', '007'", "string", [" a", "007"]),
    ("VARCHAR(9) COLLATE utf8mb4_bin", r"'😀\0 ', 'NULL'", "string", ["😀\0 ", "NULL"]),
    ("VARCHAR(9) CHARSET latin1", "'€ü'", "string", ["€ü"]),
    ("TEXT CHARSET sjis", "'表'", "string", ["表"]),
    ("TEXT CHARSET utf16", "'😀'", "string", ["😀"]),
    ("LONGTEXT", "REPEAT('a',251), REPEAT('b',65536)", "string", ["a" * 251, "b" * 65536]),
    ("VARBINARY(4)", "0x00ff, ''", "string", [r"\x00ff", r"\x"]),
]
RESULTS = "CREATE TABLE t (id INT, result VARCHAR(20)); INSERT INTO t VALUES (1, '5.4'), (2, 'haemolysed'), (3, '<0.5')"
DIGITS = "(" + " UNION ALL ".join(f"SELECT {digit} AS d" for digit in range(10)) + ")"
NUMBERS = (
    "CREATE TABLE numbers (n INT PRIMARY KEY); INSERT INTO numbers "
    f"SELECT a.d + 10 * b.d + 100 * c.d + 1000 * d.d + 10000 * e.d FROM {', '.join(f'{DIGITS} {x}' for x in 'abcde')}"
)


def fill(server, declaration, literals):
    rows = ", ".join(f"({literal})" for literal in literals)
    server.execute(f"CREATE TABLE t (id SERIAL, a {declaration}); INSERT INTO t (a) VALUES {rows}")


@pytest.mark.parametrize(("declaration", "literals", "type_", "expected"), TYPES, ids=[case[0] for case in TYPES])
def test_type(server, reader, declaration, literals, type_, expected):
    fill(server, declaration, ["NULL", *literals.split(", ")])

    table, snapshot = snapshot_of(reader, "SELECT a, id FROM t ORDER BY id")

    assert (str(table["a"].type), table["a"].to_pylist(), snapshot.notes) == (type_, [None, *expected], ())
    assert table["id"].to_pylist() == list(range(1, len(expected) + 2))


def test_every_float_keeps_its_bits(server, reader):
    singles = np.random.default_rng(0).integers(0, 1 << 32, 5_000, dtype=np.uint32).view(np.float32)
    singles = singles[np.isfinite(singles)]
    fill(server, "FLOAT", [f"{float(single):.17e}" for single in singles])

    values = table_of(reader, "SELECT a FROM t ORDER BY id")["a"].to_numpy()

    assert np.array_equal(values.astype(np.float32), singles)


def test_nulls_in_any_of_many_columns(reader):
    rows = [[None if column == row else column for column in range(20)] for row in range(20)]
    selects = [", ".join(f"{'NULL' if cell is None else cell} AS c{at}" for at, cell in enumerate(row)) for row in rows]

    table = table_of(reader, "SELECT " + " UNION ALL SELECT ".join(selects))

    assert [list(row.values()) for row in table.to_pylist()] == rows


def test_uuid_and_address_are_text(server, reader):
    if not server.is_mariadb:
        pytest.skip("MySQL has neither type")
    row = {"a": "123e4567-e89b-12d3-a456-426655440000", "b": "2001:db8::1"}
    server.execute("CREATE TABLE t (a UUID, b INET6); INSERT INTO t VALUES ('{a}', '{b}')".format(**row))

    assert table_of(reader, "SELECT * FROM t").to_pylist() == [row]


def test_json_is_text(server, reader):
    fill(server, "JSON", ["""'{"ü": [1, null]}'"""])

    (row,) = table_of(reader, "SELECT a, JSON_EXTRACT(a, '$.*') AS part FROM t").to_pylist()

    assert (json.loads(row["a"]), json.loads(row["part"])) == ({"ü": [1, None]}, [[1, None]])


@pytest.mark.parametrize("bits", [1, 5, 8, 16, 64])
@pytest.mark.parametrize(
    "query",
    [
        "SELECT COALESCE(a) AS a FROM t",
        "SELECT MAX(a) AS a FROM t",
        "SELECT MAX(a) AS a FROM t GROUP BY id",
        "SELECT (SELECT a FROM t) AS a",
        "SELECT a FROM t UNION SELECT a FROM t",
        "SELECT * FROM (SELECT GREATEST(a, a) AS a FROM t) AS derived",
        "SELECT nested AS a FROM v",
        "SELECT v.coalesced AS a FROM t LEFT JOIN v ON true",
    ],
)
def test_bit_expression_is_right_or_rejected(server, reader, bits, query):
    fill(server, f"BIT({bits})", ["1"])
    server.execute("CREATE VIEW v AS SELECT (SELECT a FROM t LIMIT 1) AS nested, COALESCE(a) AS coalesced FROM t")

    try:
        values = table_of(reader, query)["a"].to_pylist()
    except DatabaseError as error:
        # The digit 1 is also the byte 49.
        assert (bits, str(error).endswith("add + 0 to it")) == (8, True)  # noqa: PT017
        values = table_of(reader, f"SELECT a + 0 AS a FROM ({query}) AS result")["a"].to_pylist()

    assert values == [1]


@pytest.mark.parametrize(
    ("declaration", "literal", "expected"),
    [
        ("DATE", "'2024-01-02'", datetime.date(2024, 1, 2)),
        ("DATETIME(3)", "'2024-01-02'", datetime.datetime(2024, 1, 2)),
        ("TIMESTAMP NULL", "'2024-01-02'", datetime.datetime(2024, 1, 2)),
        ("YEAR", "2024", 2024),
    ],
)
def test_zero_dates_are_missing(server, reader, declaration, literal, expected):
    fill(server, declaration, ["0", literal, "0"])

    table, snapshot = snapshot_of(reader, "SELECT a FROM t ORDER BY id")

    assert table["a"].to_pylist() == [None, expected, None]
    assert snapshot.notes[0] == "zero dates in column a are stored as missing values (rows: 2)"


@pytest.mark.parametrize("day", ["1950-00-00", "1950-06-00", "0000-06-01", "2023-02-30"])
@pytest.mark.parametrize(("declaration", "time"), [("DATE", ""), ("DATETIME", " 10:00:00")])
def test_incomplete_dates_make_the_column_text(server, reader, day, declaration, time):
    fill(server, declaration, [f"'2024-01-02{time}'", f"'{day}{time}'"])

    table, snapshot = snapshot_of(reader, "SELECT a FROM t ORDER BY id")

    assert table["a"].to_pylist() == [f"2024-01-02{time}", day + time]
    assert "incomplete or impossible dates" in snapshot.notes[0]


def test_timestamps_are_in_the_sessions_zone_with_a_note(server, reader, set_global):
    set_global("time_zone", "'+05:45'")
    fill(server, "TIMESTAMP NULL", ["FROM_UNIXTIME(1704150000)"])
    query, in_utc = "SELECT a, DAY(a) AS day FROM t", "?init_command=SET+time_zone='%2B00:00'"

    local, utc = snapshot_of(reader, query), snapshot_of(replace(reader, url=reader.url + in_utc), query)

    assert local[0].to_pylist() == [{"a": datetime.datetime(2024, 1, 2, 4, 45), "day": 2}]
    assert "(a) are stored as local times in the session's time zone, +05:45" in local[1].notes[0]
    assert (utc[0].to_pylist(), utc[1].notes) == ([{"a": datetime.datetime(2024, 1, 1, 23), "day": 1}], ())


@pytest.mark.parametrize("options", ["", "?charset=latin1", "?charset=utf8", "?use_unicode=0"])
def test_character_set_of_the_url_or_the_server_loses_nothing(server, reader, set_global, options):
    set_global("init_connect", "'SET NAMES latin1'")
    fill(server, "TEXT", ["'Łódź 😀'", "'?'"])

    table = table_of(replace(reader, url=reader.url + options), "SELECT a AS `größe` FROM t WHERE a LIKE 'Ł%😀'")

    assert table.to_pylist() == [{"größe": "Łódź 😀"}]


def test_servers_defaults_cut_nothing(server, reader, set_global):
    server.execute(RESULTS)
    set_global("sql_select_limit", 1)
    set_global("group_concat_max_len", 4)

    table = table_of(reader, "SELECT GROUP_CONCAT(result) AS a FROM t GROUP BY id ORDER BY id")

    assert table["a"].to_pylist() == ["5.4", "haemolysed", "<0.5"]


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ("SELECT CAST(result AS DECIMAL(4, 1)) AS a FROM t", "haemolysed.*<0.5"),
        ("SELECT CAST(id * 12345.6 AS DECIMAL(4, 1)) AS a FROM t", "Out of range"),
        ("SELECT CAST(result AS CHAR(4)) AS a FROM t", "Truncated"),
        ("SELECT STR_TO_DATE(result, '%d.%m.%Y') AS a FROM t", "Incorrect datetime"),
        ("SELECT CAST(result AS DATE) AS a FROM t", "Incorrect datetime"),
        ("SELECT id FROM t WHERE result < 1", "haemolysed"),
        ("SELECT id FROM t WHERE result > 100", "haemolysed"),
        ("SELECT 1 / (id - 1) AS a FROM t", "Division by 0"),
        ("SELECT CAST('x' AS SIGNED) AS a", "Truncated"),
    ],
)
def test_warning_is_an_error(server, reader, query, message):
    server.execute(RESULTS)

    with pytest.raises(DatabaseError, match=f"the server reported warnings.*{message}") as failure:
        table_of(reader, query)

    assert server.database not in str(failure.value)


def test_advised_conversion_has_no_warnings(server, reader):
    server.execute(RESULTS)
    query = "SELECT CASE WHEN result REGEXP '^[0-9]+([.][0-9]+)?$' THEN CAST(result AS DOUBLE) END AS a FROM t"

    assert table_of(reader, query)["a"].to_pylist() == [5.4, None, None]


def test_harmless_messages_are_notes(server, reader):
    server.execute(RESULTS)

    # MariaDB notes the space, and MySQL deprecates &&.
    table, snapshot = snapshot_of(reader, "SELECT CONCAT(result, ' ') + 0 AS a FROM t WHERE id = 1 && true")

    assert table["a"].to_pylist() == [5.4]
    assert [note.partition(":")[0] for note in snapshot.notes] == ["the server reported"]


@pytest.mark.parametrize("stored", [0, 1, 64])
def test_warning_after_more_messages_than_the_server_stores(server, reader, set_global, stored):
    server.execute(NUMBERS)
    set_global("max_error_count", stored)

    with pytest.raises(DatabaseError, match="the server reported warnings"):
        table_of(reader, "SELECT IF(n < 99999, CONCAT(n, ' '), 'x') + 0 AS a FROM numbers WHERE 1 && 1 ORDER BY n")


@pytest.mark.parametrize("count", [65_536, 100_000])
def test_warnings_are_counted_beyond_16_bits(server, reader, count):
    server.execute(NUMBERS)

    with pytest.raises(DatabaseError, match=rf"warnings \({count:,}\).*; and others"):
        table_of(reader, f"SELECT CONCAT(n, 'x') + 0 AS a FROM numbers WHERE n < {count}")


def test_query_cache_hides_no_warning(server, reader, set_global):
    if not server.is_mariadb:
        pytest.skip("MySQL has no query cache")
    server.execute(RESULTS)
    set_global("query_cache_type", "ON")

    for _ in range(2):
        with pytest.raises(DatabaseError, match="haemolysed"):
            table_of(reader, "SELECT result + 0 AS a FROM t")
