"""Notes on what the drivers for Oracle and SQL Server drop, from column descriptions like theirs."""

import datetime
from decimal import Decimal
from types import SimpleNamespace

import pytest

from node.edge.databases.columns import ResultColumn
from node.edge.databases.generic import driver_losses


def oracle_type(name):
    return SimpleNamespace(name=f"DB_TYPE_{name}")


@pytest.mark.parametrize(
    ("dialect", "type_code", "scale", "kind", "expected"),
    [
        ("oracle", oracle_type("TIMESTAMP_TZ"), 6, "timestamp", ["time zone"]),
        ("oracle", oracle_type("TIMESTAMP_LTZ"), 9, "timestamp", ["time zone", "microseconds"]),
        ("oracle", oracle_type("TIMESTAMP"), 6, "timestamp", []),
        ("oracle", oracle_type("DATE"), None, "timestamp", []),
        ("oracle", oracle_type("NUMBER"), 9, "decimal", []),
        ("mssql", str, 7, "zoned timestamp", ["microseconds"]),
        ("mssql", 2, None, "zoned timestamp", ["microseconds"]),
        ("mssql", str, 3, "zoned timestamp", []),
        ("mssql", datetime.datetime, 7, "timestamp", ["microseconds"]),
        ("mssql", datetime.time, 7, "text", ["microseconds"]),
        ("mssql", Decimal, 7, "decimal", []),
        ("sqlite", None, None, "zoned timestamp", []),
    ],
)
def test_losses_are_noted(dialect, type_code, scale, kind, expected):
    description = ("seen", type_code, None, None, None, scale, True)

    notes = list(driver_losses(dialect, ResultColumn("seen", kinds={kind}), description))

    assert len(notes) == len(expected)
    assert all(loss in note and "column seen" in note for loss, note in zip(expected, notes, strict=True))
