"""Recognizing logs by their values."""

from datetime import date, datetime, timedelta

import numpy as np
import pyarrow as pa
import pytest

from node.learning.data.structure import Structure, find_structure
from node.learning.spec.settings import Latest

ROWS = 600


def days(numbers):
    return [date(2024, 1, 1) + timedelta(int(number)) for number in numbers]


def machines():
    """Both counters are complete, so only the readings tell which one is the time."""
    random = np.random.default_rng(0)
    readings = random.normal(size=(20, 30)).cumsum(axis=1).ravel()
    return pa.table({"a": np.tile(np.arange(30), 20), "b": np.repeat(np.arange(20), 30), "x": readings})


@pytest.mark.parametrize("order", ["a", "b", "x"])
@pytest.mark.parametrize("as_text", [False, True])
def test_group_and_counter_are_found_in_any_row_order(order, as_text):
    table = machines().sort_by(order)
    if as_text:
        table = table.cast(pa.schema([(name, pa.string()) for name in table.column_names]))
    assert find_structure(table) == Structure("b", "a", 20)


def test_ignored_column_is_not_the_time():
    assert find_structure(machines(), ["a"]) is None


def test_irregular_visits_are_grouped():
    visits = np.sort(np.random.default_rng(0).integers(0, 9_000, (50, 4)), axis=1).ravel()
    table = pa.table({"who": [f"p{number // 4}" for number in range(200)], "when": days(visits)})
    assert find_structure(table).held_out == "who"


@pytest.mark.parametrize(
    "times",
    [
        [datetime.fromisoformat("2024-01-01") + timedelta(hours=hour) for hour in range(ROWS) if hour % 17],
        [day for day in days(range(ROWS)) if day.weekday() < 5],
        [date(2000 + month // 12, month % 12 + 1, 1) for month in range(100)],
        [int(f"{day:%Y%m%d}") for day in days(range(ROWS))],
        days(np.repeat(np.arange(100), 6)),
    ],
    ids=["gaps", "working days", "months", "compact", "unnamed series"],
)
def test_regular_times_hold_out_the_latest_rows(times):
    assert find_structure(pa.table({"t": times[::-1]})).held_out == Latest(latest="t")


def test_few_groups_hold_out_the_latest_rows():
    structure = find_structure(pa.table({"g": ["a", "b", "c"] * 100, "t": days(np.arange(300) // 3)}))
    assert (structure.group, structure.held_out) == ("g", Latest(latest="t"))


@pytest.mark.parametrize("order", ["row", "site", "income", "admitted", "born"])
def test_independent_rows_have_no_structure(order):
    random = np.random.default_rng(0)
    columns = {
        "row": np.arange(ROWS),
        "site": random.integers(0, 12, ROWS),
        "age": random.integers(18, 90, ROWS),
        "income": random.integers(0, 90_000, ROWS),
        "admitted": days(random.integers(0, 100, ROWS)),
        "born": days(-random.integers(0, 20_000, ROWS)),
        "empty": [None] * ROWS,
        "lists": [[1]] * ROWS,
        "huge": [1e308, float("inf")] * (ROWS // 2),
    }
    assert find_structure(pa.table(columns).sort_by(order)) is None
