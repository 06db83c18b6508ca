"""The built-in task `statistics`: unusual numbers, and what its result reveals about single rows."""

import json
import math
from decimal import Decimal

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.app.tasks.builtin import statistics

pytestmark = pytest.mark.tier("ci")

STEPS = range(200)


def summary(path):
    """The column `x`, through JSON as in a task."""
    result = json.loads(json.dumps(statistics.run(None, str(path), {"files": {}}), allow_nan=False))
    return json.loads(json.dumps(statistics.combine([result], {}), allow_nan=False))["columns"]["x"]


def write(folder, suffix, cells):
    path = folder / f"rows.{suffix}"
    if suffix == "parquet":
        pq.write_table(pa.table({"x": cells}), path)
    else:
        path.write_text("x\n" + "".join(f"{cell}\n" for cell in cells.to_pylist()))
    return path


@pytest.mark.parametrize("suffix", ["parquet", "csv"])
@pytest.mark.parametrize(
    "cells",
    [
        pytest.param(pa.array([2**53 + 1 + step * 10**13 for step in STEPS]), id="above 2^53"),
        pytest.param(pa.array([-(2**62) - step * 10**15 for step in STEPS]), id="near -2^63"),
        pytest.param(pa.array([2**63 + step * 10**15 for step in STEPS], pa.uint64()), id="unsigned"),
        pytest.param(pa.array([2**60 + step for step in STEPS]), id="closer than floats are"),
        pytest.param(pa.array([1e9 + 0.5] * len(STEPS)), id="large constant"),
        pytest.param(pa.array([Decimal(step) + Decimal("0.25") for step in STEPS]), id="decimal"),
        pytest.param(pa.array([Decimal(step) for step in STEPS], pa.decimal256(50, 2)), id="decimal256"),
    ],
)
def test_large_integers_and_decimals_have_a_mean_and_quantiles(tmp_path, suffix, cells):
    column = summary(write(tmp_path, suffix, cells))

    values = np.array([float(cell) for cell in cells.to_pylist()])
    close = pytest.approx(values.mean(), abs=np.ptp(values) / 50 + abs(values.mean()) * 1e-14)
    assert column["values"] == len(values)
    assert column["mean"] == close
    assert column["quantiles"]["0.5"] == close


@pytest.mark.parametrize("suffix", ["parquet", "csv"])
def test_infinities_are_counted_and_left_out_of_the_mean(tmp_path, suffix):
    cells = pa.array([step + 0.5 for step in STEPS] + [math.inf] * 20 + [-math.inf] * 11)

    column = summary(write(tmp_path, suffix, cells))

    assert (column["values"], column["infinite"], column["missing"]) == (200, 30, 0)
    assert column["mean"] == pytest.approx(100, abs=2)
    assert "categories" not in column
    assert "out_of_range" not in column


@pytest.mark.parametrize("suffix", ["parquet", "csv"])
def test_values_that_would_overflow_are_counted_and_left_out_of_the_mean(tmp_path, suffix):
    huge = [1e306 * step for step in range(1, 101)]

    mixed = summary(write(tmp_path, suffix, pa.array([step + 0.5 for step in STEPS] + huge)))
    only_huge = summary(write(tmp_path, suffix, pa.array(huge)))

    assert (mixed["values"], mixed["out_of_range"]) == (200, 100)
    assert mixed["mean"] == pytest.approx(100, abs=2)
    assert only_huge["out_of_range"] == 100
    assert "mean" not in only_huge


def test_codes_with_leading_zeros_stay_categories(tmp_path):
    column = summary(write(tmp_path, "csv", pa.array(["01067", "10115"] * 10)))

    assert column["categories"] == {"01067": 10, "10115": 10}
    assert "mean" not in column


@given(
    st.lists(st.floats(), min_size=1, max_size=60).map(pa.array)
    | st.lists(st.integers(-(2**63), 2**63 - 1), min_size=1, max_size=60).map(pa.array),
    st.integers(1, 20),
)
def test_any_numbers_give_a_finite_result(cells, copies):
    column = statistics._column(pa.chunked_array([cells] * copies))

    combined = statistics.combine([{"rows": len(cells) * copies, "columns": {"x": column}}], {})

    json.dumps(combined, allow_nan=False)
    assert all(low < high and count >= 5 for low, high, count in column["bins"])


@given(st.lists(st.floats(-1e6, 1e6), min_size=13, max_size=120), st.floats(0, 1e12))
def test_the_four_largest_and_smallest_values_do_not_affect_the_bins(values, shift):
    values = np.sort(values)
    moved = np.concatenate([values[:4] - shift, values[4:-4], values[-4:] + shift])

    assert statistics._bins(moved, is_whole=False) == statistics._bins(values, is_whole=False)


@pytest.mark.parametrize("rows", range(5, 13))
def test_a_small_table_reveals_only_an_order_of_magnitude(rows):
    values = np.array([*range(41, 40 + rows), 1e9])

    assert statistics._bins(values, is_whole=False) == [[32, 64, 5 if rows < 8 else 10]]


def test_the_order_of_categories_reveals_neither_the_first_row_nor_exact_counts():
    column = statistics._column(pa.chunked_array([["ill"] * 11 + ["healthy"] * 10]))

    assert list(column["categories"].items()) == [("healthy", 10), ("ill", 10)]


QUARTERS = pa.array([Decimal(step % 40) / 4 for step in range(400)], pa.decimal128(18, 5))


def test_decimals_in_a_data_set_get_the_same_bins_as_their_csv(tmp_path):
    assert summary(write(tmp_path, "parquet", QUARTERS)) == summary(write(tmp_path, "csv", QUARTERS))


def test_verified_results_on_decimals_equal_those_of_older_releases(tmp_path):
    def on_file(cells):
        return statistics.run(None, None, {"files": {"rows": str(write(tmp_path, "parquet", cells))}})

    assert on_file(QUARTERS) == on_file(QUARTERS.cast(pa.float64(), safe=False))
