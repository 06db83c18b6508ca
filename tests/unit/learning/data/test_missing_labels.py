"""Rows without a label are excluded: every result equals that from a file without them."""

import json

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import csv, parquet

from node.base.ml.ports import LearnerError
from node.learning.data import streaming
from node.learning.data.holdout import held_out_mask
from node.learning.data.streaming import StreamedRows, read_or_stream
from node.learning.data.summary import summarize
from node.learning.data.table import read_cells, read_rows
from node.learning.evaluation.dry_run import try_job
from node.learning.spec.job import JobSpec

pytestmark = pytest.mark.tier("ci")

ROWS = 400
KEY = b"key"
IS_LABELLED = (np.arange(ROWS) % 7 != 3) & ~((np.arange(ROWS) >= 100) & (np.arange(ROWS) < 240))
COLUMNS = [{"kind": "numeric", "name": "x"}, {"kind": "categorical", "name": "town", "categories": [], "open": True}]
LABELS = {
    "binary": ("y", {"y": None}),
    "classes": ({"kind": "categorical", "name": "y", "categories": ["0", "1"], "missing": ["9"]}, {"y": 9}),
    "numeric": ({"kind": "numeric", "name": "days", "missing": [-9]}, {"days": -9}),
    "time": ({"kind": "survival", "name": "days", "event": "y"}, {"days": None}),
    "event": ({"kind": "survival", "name": "days", "event": "y"}, {"y": None, "days": -1}),
}


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(streaming, "LOADED_CELLS_MAX", 0)
    monkeypatch.setattr(streaming, "BLOCK_CELLS", 0)
    monkeypatch.setattr(streaming, "BLOCK_ROWS_MIN", 50)
    monkeypatch.setattr("node.tables.encoding.PIECE_BYTES", 1024)
    monkeypatch.setattr("node.tables.parquet.BATCH_CELLS", 250)


def document(label, *, trees=False, **fields):
    training = {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1}
    model = {"model": {"kind": "trees"}} if trees else {"model": {"kind": "logistic"}, "training": training}
    return json.dumps({"seed": 0, "columns": COLUMNS, "label": label, **model, **fields}).encode()


def recipe_of(label, **fields):
    return JobSpec.parse(document(label, **fields)).recipe


def write(folder, unlabelled, suffix=".csv"):
    """Return a file whose unlabelled rows have these cells and an invalid input, and a file without those rows."""
    random = np.random.default_rng(0)
    x = random.normal(size=ROWS)
    cells = {
        "x": x.tolist(),
        "town": random.choice(["north", "south"], ROWS).tolist(),
        "person": [f"{row // 3:04}" for row in range(ROWS)],
        "y": (x + random.normal(size=ROWS) > 0).astype(int).tolist(),
        "days": random.integers(1, 300, ROWS).tolist(),
        "visit": list(range(ROWS)),
    }
    for name, cell in {"x": 1e300, "town": "west", **unlabelled}.items():
        cells[name] = [own if is_kept else cell for own, is_kept in zip(cells[name], IS_LABELLED, strict=True)]
    table, paths = pa.table(cells), (folder / f"all{suffix}", folder / f"clean{suffix}")
    for rows, path in zip((table, table.filter(IS_LABELLED)), paths, strict=True):
        (csv.write_csv if suffix == ".csv" else parquet.write_table)(rows, path)
    return paths


@pytest.mark.parametrize("suffix", [".csv", ".parquet"])
@pytest.mark.parametrize("kind", LABELS)
def test_unlabelled_rows_are_excluded_and_counted(tmp_path, kind, suffix):
    label, unlabelled = LABELS[kind]
    path, clean = write(tmp_path, unlabelled, suffix)

    rows, expected = (read_rows(recipe_of(label), file, labelled=True) for file in (path, clean))

    assert rows.labels.tolist() == expected.labels.tolist()
    assert rows.numeric["x"].tolist() == expected.numeric["x"].tolist()
    assert rows.codes["town"].tolist() == expected.codes["town"].tolist()
    assert (rows.count, rows.unlabelled, expected.unlabelled) == (223, 177, 0)
    assert rows.notes[0].startswith("excluded 177 of 400 rows, in which the ")
    assert read_cells(path, "person", rows)[0].to_pylist() == [f"{row // 3:04}" for row in range(ROWS)]


@pytest.mark.tier("release")
@pytest.mark.parametrize("held_out", [True, "person", {"latest": "visit"}])
@pytest.mark.parametrize("suffix", [".csv", ".parquet"])
def test_the_split_and_the_statistics_equal_those_of_the_clean_file(tmp_path, held_out, suffix):
    label, unlabelled = LABELS["numeric"]
    path, clean = write(tmp_path, unlabelled, suffix)
    job = document(label, trees=True, held_out=held_out)
    recipe = JobSpec.parse(job).recipe
    expected = held_out_mask(recipe, read_rows(recipe, clean, labelled=True), clean, KEY)

    loaded, streamed = read_rows(recipe, path, labelled=True), read_or_stream(recipe, path, KEY)

    assert isinstance(streamed, StreamedRows)
    assert expected.any()
    assert held_out_mask(recipe, loaded, path, KEY).tolist() == streamed.is_held_out.tolist() == expected.tolist()
    assert summarize(job, path, KEY, streamed) == summarize(job, path, KEY, loaded)
    assert summarize(job, path, KEY, streamed)[1] == summarize(job, clean, KEY)[1]


@pytest.mark.tier("release")
@pytest.mark.parametrize("trees", [False, True])
def test_a_dry_run_scores_the_same_as_on_the_clean_file(tmp_path, trees):
    job = document("y", trees=trees, held_out="person")

    trial, expected = (try_job(job, file, 2) for file in write(tmp_path, {"y": None}))

    assert (trial.held_out, trial.rows) == (expected.held_out, expected.rows)
    assert "excluded 177 of 400 rows, in which the label y is missing" in trial.notes


@pytest.mark.parametrize("is_streamed", [False, True])
@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("1,a,\n2,a,1\nlots,a,0\n", "Column x, row 3: not a finite number"),
        ("1,a,\n2,a,1\n3,a,9\n", "Column y, row 3: the label must be 0 or 1. .* --missing y=CODE"),
        ("1,a,\n2,a,\n", "rows.csv has no labelled rows"),
    ],
)
def test_errors_use_the_row_numbers_of_the_file(tmp_path, is_streamed, text, message):
    path, recipe = tmp_path / "rows.csv", recipe_of("y", trees=True)
    path.write_text("x,town,y\n" + text)

    with pytest.raises(LearnerError, match=message):
        read_or_stream(recipe, path, KEY) if is_streamed else read_rows(recipe, path, labelled=True)


def test_reading_for_predictions_keeps_every_row(tmp_path):
    path, _ = write(tmp_path, {"y": None, "x": 0.5})

    assert read_rows(recipe_of("y"), path, labelled=False).count == ROWS
