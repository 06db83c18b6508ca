"""Commands map a large model file instead of reading it, with the same results."""

import tracemalloc

import numpy as np
import pytest
from typer.testing import CliRunner

from node.api.training.model_files import copy_model
from node.app.jobs.proposal import check_uploads
from node.base.buffers import storage
from node.cli.main import lepton
from node.learning.spec.modelfile import write_model, write_start
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.spec.recipe import canonical_json
from tests.tools.forests import tree_preprocessing, tree_recipe
from tests.tools.tree_exports import COLUMNS, forest_file, raw_rows, write_rows

TRAINING = {"epochs": 1, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1}
VALUES = 4_000_000


def linear_model():
    recipe = tree_recipe(model={"kind": "logistic"}, training=TRAINING, columns=COLUMNS[:1])
    preprocessing = tree_preprocessing(recipe)
    parameters = np.linspace(-1, 1, preprocessing.length, dtype="<f4")
    return write_model(write_preprocessing(preprocessing), parameters.tobytes())


def tree_model():
    return forest_file("binary")[1]


def peak_bytes(call):
    tracemalloc.start()
    try:
        call()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("model", "command", "suffix"),
    [
        (linear_model, "predict", ".csv"),
        (linear_model, "export", ".safetensors"),
        (linear_model, "export", ".onnx"),
        (tree_model, "predict", ".csv"),
        (tree_model, "export", ".json"),
        (tree_model, "features", ".parquet"),
    ],
)
def test_a_mapped_model_gives_the_same_output(tmp_path, monkeypatch, model, command, suffix):
    path = tmp_path / "model.safetensors"
    path.write_bytes(model())
    data = [] if command == "export" else ["--data", write_rows(tmp_path, raw_rows(20))]

    def output(name):
        out = tmp_path / f"{name}{suffix}"
        words = ["model", command, "--model", path, "--out", out, *data]
        CliRunner().invoke(lepton, list(map(str, words)), catch_exceptions=False)
        return out.read_bytes()

    expected = output("read")
    monkeypatch.setattr(storage, "MEMORY_MODEL_BYTES_MAX", 0)

    assert output("mapped") == expected


@pytest.fixture
def large_file(tmp_path, monkeypatch):
    monkeypatch.setattr(storage, "MEMORY_MODEL_BYTES_MAX", VALUES)
    path = tmp_path / "large.safetensors"
    path.write_bytes(write_start({"weight": np.ones(VALUES, "<f4")}, None))
    return path


def test_a_daemon_checks_uploaded_initial_parameters_without_loading_them(large_file):
    model = {"kind": "program", "source": "def build_model(config): ...\ndef load_data(path, config): ...\n"}
    recipe = canonical_json({"label": "label", "columns": [], "seed": 0, "training": TRAINING, "model": model})

    assert peak_bytes(lambda: check_uploads(recipe, large_file, [])) < large_file.stat().st_size / 4


def test_a_model_is_copied_without_loading_it(large_file):
    copy = large_file.with_name("copy.safetensors")

    assert peak_bytes(lambda: copy_model(large_file, copy)) < large_file.stat().st_size / 4
    assert copy.read_bytes() == large_file.read_bytes()
