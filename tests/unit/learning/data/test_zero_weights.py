"""Rows with a sample weight of 0 are excluded: every result equals that from a file without them."""

import json

import numpy as np
import pyarrow as pa
import pytest
from pyarrow import csv, parquet

from node.base.ml.ports import LearnerError
from node.learning.data import streaming
from node.learning.data.summary import summarize
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.dry_run import try_job
from node.learning.spec.job import JobSpec

pytestmark = pytest.mark.tier("ci")

ROWS = 400
KEY = b"key"
COUNTS = np.arange(ROWS) % 4 != 1
COLUMNS = [{"kind": "numeric", "name": "x"}, {"kind": "categorical", "name": "town", "categories": [], "open": True}]
TRAINING = {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1}
MODELS = {
    "trees": {"model": {"kind": "trees", "max_depth": 2}},
    "mlp": {"model": {"kind": "mlp", "hidden": [4]}, "training": TRAINING},
}


def job(model, **fields):
    recipe = {"seed": 0, "columns": COLUMNS, "label": "y", "weight": "w", "held_out": True}
    return json.dumps(recipe | MODELS[model] | fields).encode()


def write(folder, suffix=".csv", **changes):
    """Return a file with rows of weight 0, which have outliers and nearly all of a town, and one without them."""
    random = np.random.default_rng(0)
    x = random.normal(size=ROWS)
    cells = {
        "x": np.where(COUNTS, x, 1e6 + x),
        "town": np.where(COUNTS & (np.arange(ROWS) > 2), random.choice(["north", "south"], ROWS), "west"),
        "y": (x + random.normal(size=ROWS) > 0).astype(int),
        "w": np.where(COUNTS, random.uniform(0.5, 2, ROWS), 0),
    }
    table, paths = pa.table(cells | changes), (folder / f"all{suffix}", folder / f"clean{suffix}")
    for rows, path in zip((table, table.filter(COUNTS)), paths, strict=True):
        (csv.write_csv if suffix == ".csv" else parquet.write_table)(rows, path)
    return paths


@pytest.mark.parametrize("model", MODELS)
def test_the_model_and_its_held_out_metrics_equal_those_of_the_clean_file(tmp_path, model):
    path, clean = write(tmp_path)

    trial, expected = (try_job(job(model), file, 2) for file in (path, clean))

    assert (trial.held_out, trial.rows) == (expected.held_out, expected.rows)
    assert "excluded 100 of 400 rows, in which the label y is missing or the sample weight w is 0" in trial.notes
    assert train_baseline(job(model), [path], 2) == train_baseline(job(model), [clean], 2)


@pytest.mark.parametrize("suffix", [".csv", ".parquet"])
@pytest.mark.parametrize("is_streamed", [False, True])
def test_they_do_not_count_towards_a_published_category(tmp_path, monkeypatch, suffix, is_streamed):
    path, clean = write(tmp_path, suffix)
    monkeypatch.setattr(streaming, "LOADED_CELLS_MAX", 0)
    recipe = JobSpec.parse(job("trees")).recipe

    header, [blob] = summarize(
        job("trees"), path, KEY, streaming.read_or_stream(recipe, path, KEY) if is_streamed else None
    )

    expected, [expected_blob] = summarize(job("trees"), clean, KEY)
    assert (header["rows"], blob) == (expected["rows"], expected_blob)
    assert json.loads(blob)["additions"] == {"town": ["north", "south"]}


def test_they_do_not_hide_a_rare_class(tmp_path):
    path, _ = write(tmp_path, y=(~COUNTS | (np.arange(ROWS) < 3)).astype(int))

    header, _ = summarize(job("mlp", held_out=False), path, KEY)

    assert any("excluded label 1 from training" in note for note in header["notes"])


def test_a_private_job_does_not_publish_how_many_there_are(tmp_path):
    columns, privacy = [{"kind": "numeric", "name": "x", "range": [-5, 5]}], {"epsilon": 1.0, "rounds": 2}

    header, _ = summarize(job("mlp", columns=columns, privacy=privacy), write(tmp_path)[0], KEY)

    assert header["rows"] == ROWS


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize(
    ("weights", "message"),
    [
        (["0", "0.0", "-0", "0e3"], "no rows to use: in every row, the label y is missing or the sample weight w is 0"),
        (["1", "0", "-1", "1"], "Column w, row 3: the sample weight is negative"),
        (["1", "0", "", "1"], "Column w, row 3: the sample weight is missing"),
        (["1", "0", "none at all", "1"], "Column w, row 3: not a finite number"),
    ],
)
def test_unusable_weights_are_refused(tmp_path, model, weights, message):
    path, _ = write(tmp_path, w=weights * (ROWS // 4))

    with pytest.raises(LearnerError, match=message):
        summarize(job(model), path, KEY)
