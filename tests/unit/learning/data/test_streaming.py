"""A streamed table gives the same summary, errors and features as one that is loaded whole."""

import json
from datetime import date, timedelta

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import csv, parquet

from node.base.ml.ports import LearnerError
from node.learning.data import streaming
from node.learning.data.streaming import StreamedRows, read_or_stream
from node.learning.data.summary import summarize
from node.learning.data.table import read_rows
from node.learning.spec.forest import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import prepare
from node.learning.spec.statistics import combine
from node.learning.trees.features import features_of
from node.learning.trees.table import open_table
from node.tables import encoding
from node.tables import parquet as parquet_reader

pytestmark = pytest.mark.tier("ci")

ROWS = 300
KEY = b"key"
COLUMNS = [
    {"kind": "categorical", "name": "plan", "categories": ["a", "b"]},
    {"kind": "numeric", "name": "age", "missing": [-1], "range": [200, 300]},
    {"kind": "numeric", "name": "empty"},
    {"kind": "numeric", "name": "late"},
    {"kind": "date", "name": "day", "parts": ["month", "weekday"]},
    {"kind": "boolean", "name": "flag"},
    {"kind": "categorical", "name": "town", "categories": ["north"], "open": True},
]


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(streaming, "LOADED_CELLS_MAX", 0)
    monkeypatch.setattr(streaming, "BLOCK_CELLS", 0)
    monkeypatch.setattr(streaming, "BLOCK_ROWS_MIN", 100)
    monkeypatch.setattr(encoding, "PIECE_BYTES", 4096)
    monkeypatch.setattr(parquet_reader, "BATCH_CELLS", 1000)


def document(**fields):
    recipe = {"columns": COLUMNS, "label": "y", "weight": "w", "held_out": True, "model": {"kind": "trees"}}
    return json.dumps({"seed": 0, **recipe, **fields}).encode()


def recipe_of(**fields):
    return JobSpec.parse(document(**fields)).recipe


def write(path, **changes):
    """Each change maps a column to new cells by row number, and makes the column text."""
    random = np.random.default_rng(0)
    cells = {
        "plan": random.choice(["a", "B", "c"], ROWS, p=[0.5, 0.4, 0.1]).tolist(),
        "age": random.integers(-1, 30, ROWS).tolist(),
        "empty": [None] * ROWS,
        "late": [None] * (ROWS - 50) + random.normal(size=50).tolist(),
        "day": [date(2024, 1, 1) + timedelta(row) if row % 7 else None for row in range(ROWS)],
        "flag": random.choice([True, False, None], ROWS).tolist(),
        # More codes than a byte holds, and a spelling that is the most common only overall.
        "town": [f"t{row}" if row % 2 else "east" if row < 100 else "East" for row in range(ROWS)],
        "y": random.integers(0, 2, ROWS).tolist(),
        "w": random.integers(1, 5, ROWS).tolist(),
    }
    for name, changed in changes.items():
        texts = [None if cell is None else str(cell) for cell in cells[name]]
        cells[name] = [changed.get(row, text) for row, text in enumerate(texts, 1)]
    (csv.write_csv if path.suffix == ".csv" else parquet.write_table)(pa.table(cells), path)
    return path


def matrix(table, features):
    values = np.full((table.count, len(features)), np.inf, np.float32)
    for positions, block in table.blocks(features):
        assert (positions.start < table.training) == (positions.stop <= table.training)
        values[positions] = block
    return values


@pytest.mark.parametrize(
    ("name", "fields"),
    [
        ("rows.csv", {}),
        ("rows.parquet", {"held_out": False}),
        ("rows.parquet", {"held_out": {"latest": "day"}, "label": {"kind": "numeric", "name": "y", "range": [5, 6]}}),
        ("rows.parquet", {"columns": [COLUMNS[0], COLUMNS[-1]], "weight": None, "held_out": "town"}),
        ("rows.parquet", {"columns": [COLUMNS[2]]}),
    ],
)
def test_summary_and_features_equal_those_of_loaded_rows(tmp_path, name, fields):
    path, recipe = write(tmp_path / name), recipe_of(**fields)
    loaded, streamed = read_rows(recipe, path, labelled=True), read_or_stream(recipe, path, KEY)

    summary, (blob,) = summarize(document(**fields), path, KEY, streamed)
    features = features_of(prepare(recipe, combine(recipe, {"a": blob}, withheld=False)))
    table, expected = (open_table(recipe, path, KEY, rows) for rows in (streamed, loaded))

    assert isinstance(streamed, StreamedRows)
    assert json.dumps(summary) == json.dumps(summarize(document(**fields), path, KEY, loaded)[0])
    assert [blob] == summarize(document(**fields), path, KEY, loaded)[1]
    assert table.training == expected.training
    np.testing.assert_array_equal(table.labels, expected.labels)
    np.testing.assert_array_equal(table.weights, expected.weights)
    np.testing.assert_array_equal(matrix(table, features), matrix(expected, features))


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"age": {3: "1e31", 290: "many"}}, "age, row 290: not a finite number"),
        ({"age": {290: "1e31"}, "late": {3: "x"}, "y": {1: "7"}}, "age, row 290: the magnitude"),
        ({"plan": dict.fromkeys(range(100, ROWS), "z"), "age": {1: "x"}}, "plan: most rows have categories"),
        ({"day": {200: "2024-02-30"}, "flag": {1: "2"}}, "day, row 200: not a date"),
        ({"flag": {250: "2"}}, "flag, row 250: expected true or false"),
        ({"y": dict.fromkeys(range(50, ROWS, 50), "2")}, 'row 50: the label must be 0 or 1. .* Map .* add "2"'),
        ({"w": {299: "-1"}}, "w, row 299: the sample weight"),
    ],
)
def test_errors_equal_those_of_loaded_rows(tmp_path, changes, message):
    path = write(tmp_path / "rows.csv", **changes)

    with pytest.raises(LearnerError, match=message) as streamed:
        read_or_stream(recipe_of(), path, KEY)
    with pytest.raises(LearnerError) as loaded:
        read_rows(recipe_of(), path, labelled=True)

    assert str(streamed.value) == str(loaded.value)


@pytest.mark.parametrize("change", [lambda path: write(path, age={5: "12345"}), lambda path: path.unlink()])
@pytest.mark.parametrize("name", ["rows.csv", "rows.parquet"])
def test_a_file_that_changes_between_passes_is_an_error(tmp_path, name, change):
    path = write(tmp_path / name)
    table = open_table(recipe_of(), path, KEY)

    change(path)

    with pytest.raises(LearnerError, match=f"{name} changed while it was read"):
        next(table.blocks([Feature("age")]))


def test_a_rare_class_is_reported_but_not_excluded(tmp_path):
    path = write(tmp_path / "rows.csv", y={row: str(int(row < 3)) for row in range(1, ROWS + 1)})

    summary, _ = summarize(document(held_out=False), path)

    assert [note for note in summary["notes"] if note.startswith("column y")] == [
        "column y: label 1 has fewer than 5 training rows, which the histograms could reveal"
    ]


@pytest.mark.tier("release")
def test_missing_codes_are_counted_in_held_out_rows_too_and_can_be_declared(tmp_path):
    path, recipe = write(tmp_path / "rows.csv", age=dict.fromkeys(range(1, ROWS, 10), "999")), recipe_of()

    def summary_of(read_as):
        streamed = read_or_stream(recipe, path, KEY, read_as)
        loaded = read_rows(recipe, path, labelled=True, read_as=read_as)
        summary, body = summarize(document(), path, KEY, streamed, finds_codes=True)
        assert (summary, body) == summarize(document(), path, KEY, loaded, finds_codes=True)
        return summary

    assert "column age has 999 in 30 rows" in summary_of([])["codes"]
    assert summary_of(["missing=age=999"])["codes"] == summary_of(["real=age=999"])["codes"] == ""
