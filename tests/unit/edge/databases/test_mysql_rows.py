"""Values in MySQL's binary protocol. scripts/test --with mariadb tests them against a real server."""

import datetime
import struct
from decimal import Decimal

import pytest

from node.edge.databases import DatabaseError
from node.edge.databases import mysql_rows as rows

UTF8MB4 = 45
VARCHAR = 253


def field(type_code, length=0, flags=0, charset=rows.BINARY_CHARSET, is_stored=True):
    return rows.Field("a", type_code, length, flags, charset, is_stored, 31)


@pytest.mark.parametrize(
    ("column", "cell", "expected"),
    [
        (field(rows.TINY), "ff", -1),
        (field(rows.LONGLONG, flags=rows.UNSIGNED_FLAG), "ff" * 8, 2**64 - 1),
        (field(rows.FLOAT), struct.pack("<f", 12345.67).hex(), 12345.67),
        (field(rows.DECIMAL), "05" + b"-4.10".hex(), Decimal("-4.10")),
        (field(rows.DATE), "04 e807 02 1d", datetime.date(2024, 2, 29)),
        (field(rows.DATETIME), "04 e807 02 1d", datetime.datetime(2024, 2, 29)),
        (field(rows.TIME), "00", "00:00:00"),
        (field(rows.TIME), "0c 01 22000000 16 3b 3b 20a10700", "-838:59:59.5"),
        (field(rows.BIT, 16), "02 3439", 0x3439),
        (field(rows.BIT, 1, is_stored=False), "01 31", 1),
        (field(rows.BIT, 8, is_stored=False), "02 3439", 49),
        (field(rows.JSON), "02 7b7d", "{}"),
        (field(VARCHAR), "01 ff", b"\xff"),
        (field(VARCHAR, charset=UTF8MB4), "fc 2c01" + "61" * 300, "a" * 300),
    ],
)
def test_value_between_a_null_and_a_number(column, cell, expected):
    decode = rows.row_decoder([field(rows.LONG), column, field(rows.TINY)])

    assert decode(bytes.fromhex(f"00 04 {cell} 07")) == [None, expected, 7]
    assert list(column.notes()) == []


def test_zero_and_incomplete_dates_are_noted():
    column = field(rows.DATE)
    decode = rows.row_decoder([column])

    values = [decode(bytes.fromhex(f"00 00 {cell}")) for cell in ("00", "04 9e07 00 00", "00")]

    zero, incomplete = column.notes()
    assert values == [[None], ["1950-00-00"], [None]]
    assert "missing values (rows: 2)" in zero
    assert "(rows: 1), so it is stored as text" in incomplete


@pytest.mark.parametrize(
    ("column", "cell", "message"),
    [
        (field(rows.BIT, 8, is_stored=False), b"1", r"add \+ 0"),
        (field(VARCHAR, charset=UTF8MB4), b"\xed\xa0\x80", "not valid Unicode"),
    ],
)
def test_ambiguous_or_invalid_value_is_rejected(column, cell, message):
    with pytest.raises(DatabaseError, match=message):
        column.decoder()(cell)
