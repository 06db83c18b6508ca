"""Which rows a member holds out: a fifth, by their cells and its own key alone."""

import json
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from node.base.ml.ports import LearnerError
from node.learning.data.holdout import held_out_mask
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec

pytestmark = pytest.mark.tier("ci")

KEY = bytes(32)
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}


def recipe_with(held_out):
    return JobSpec.parse(json.dumps({**RECIPE, "held_out": held_out}).encode()).recipe


def held_out_rows(path, key, held_out=True):
    recipe = recipe_with(held_out)
    return held_out_mask(recipe, read_rows(recipe, path, labelled=True), path, key)


def write(path: Path, rows: list[tuple[object, ...]], names: str = "age,ill,seen") -> Path:
    path.write_text("\n".join([names, *(",".join(map(str, row)) for row in rows)]) + "\n")
    return path


def test_a_fifth_is_held_out_whatever_the_order_of_rows_and_columns(tmp_path):
    rows = [(number, number % 2, f"2024-01-{number % 28 + 1:02}") for number in range(2000)]
    held = held_out_rows(write(tmp_path / "rows.csv", rows), KEY)
    turned = write(tmp_path / "turned.csv", [row[::-1] for row in reversed(rows)], "seen,ill,age")

    assert abs(held.mean() - 0.2) < 0.03
    assert (held_out_rows(turned, KEY)[::-1] == held).all()


def test_equal_rows_go_to_one_side(tmp_path):
    held = held_out_rows(write(tmp_path / "rows.csv", [(number % 50, 1, "x") for number in range(500)]), KEY)

    assert {len(set(held[place::50])) for place in range(50)} == {1}


def test_another_members_key_holds_out_other_rows(tmp_path):
    path = write(tmp_path / "rows.csv", [(number, 1, "x") for number in range(500)])

    assert (held_out_rows(path, KEY) != held_out_rows(path, b"k" * 32)).any()


def test_a_column_that_can_be_read_in_two_ways_does_not_matter(tmp_path):
    path = write(tmp_path / "rows.csv", [(number, 1, f"0{number % 9 + 1}/02/2024") for number in range(90)])

    assert held_out_rows(path, KEY).any()


def test_an_empty_column_without_a_name_does_not_matter(tmp_path):
    rows = [(number, 1, "x") for number in range(90)]
    held = held_out_rows(write(tmp_path / "rows.csv", rows), KEY)

    trailing = write(tmp_path / "trailing.csv", [(*row, "") for row in rows], "age,ill,seen,")
    assert (held_out_rows(trailing, KEY) == held).all()


def test_a_parquet_file_has_the_same_rows_held_out(tmp_path):
    path = write(tmp_path / "rows.csv", [(number, number % 2, "x") for number in range(500)])
    table = pa.table({"age": range(500), "ill": [number % 2 for number in range(500)], "seen": ["x"] * 500})
    pq.write_table(table, tmp_path / "rows.parquet")

    assert (held_out_rows(tmp_path / "rows.parquet", KEY) == held_out_rows(path, KEY)).all()


def test_a_single_row_is_trained_on_whatever_its_hash(tmp_path):
    paths = [write(tmp_path / f"{number}.csv", [(number, 1, "x")]) for number in range(20)]

    assert not np.concatenate([held_out_rows(path, KEY) for path in paths]).any()


def test_a_file_that_is_no_table_is_refused(tmp_path):
    recipe = recipe_with(True)
    rows = read_rows(recipe, write(tmp_path / "other.csv", [(1, 1, "x")]), labelled=True)

    with pytest.raises(LearnerError, match="rows"):
        held_out_mask(recipe, rows, tmp_path / "rows.csv", KEY)


def test_the_rows_of_one_patient_stay_together(tmp_path):
    rows = [(number, 1, number % 100 if number % 7 else "") for number in range(1000)]
    path = write(tmp_path / "rows.csv", rows, "age,ill,patient")

    held = held_out_rows(path, KEY, "patient")

    sides = {patient: {held[at] for at, row in enumerate(rows) if row[2] == patient} for patient in range(100)}
    assert max(map(len, sides.values())) == 1
    # Who has no number is nobody's second row.
    assert 0.1 < np.mean([held[at] for at, row in enumerate(rows) if row[2] == ""]) < 0.3
    with pytest.raises(LearnerError, match="has no column person"):
        held_out_rows(path, KEY, "person")


def test_the_latest_fifth_by_days_whatever_the_order_of_the_rows(tmp_path):
    days = [f"{number % 28 + 1:02}.{number % 12 + 1:02}.2024" for number in range(500)]
    path = write(tmp_path / "rows.csv", [(number, 1, day) for number, day in enumerate(days)])

    held = np.array(held_out_rows(path, KEY, {"latest": "seen"}))

    in_order = [day[6:] + day[3:5] + day[:2] for day in days]
    first = min(day for day, out in zip(in_order, held, strict=True) if out)
    assert [day >= first for day in in_order] == held.tolist()
    assert 0.2 <= held.mean() < 0.22


def test_rows_without_a_moment_are_trained_on(tmp_path):
    path = write(tmp_path / "rows.csv", [(number or "", 1, "x") for number in range(10)])

    held = held_out_rows(path, KEY, {"latest": "age"})

    assert np.flatnonzero(held).tolist() == [8, 9]


def test_a_column_without_order_is_refused(tmp_path):
    path = write(tmp_path / "rows.csv", [(number, 1, "xyz"[number % 3]) for number in range(10)])

    with pytest.raises(LearnerError, match="cannot order rows by column seen"):
        held_out_rows(path, KEY, {"latest": "seen"})
