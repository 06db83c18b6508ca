"""A model's ONNX graph answers what `predict` does, for raw rows with gaps and unknown categories."""

import json
import random
from pathlib import Path

import numpy as np
import onnxruntime
import pytest

import node.app.practice
from node.api import Member
from node.app.practice.plan import read_scenario
from node.base.ml.ports import LearnerError
from node.learning.backends import export_model
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import predict
from node.learning.program.catalog import builtin_programs
from node.learning.program.loader import program_function
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE

pytestmark = pytest.mark.tier("ci")

COLUMNS = [
    {"kind": "numeric", "name": "age", "missing": [0, "?"]},
    {"kind": "numeric", "name": "income", "transform": "signed_log", "indicate_missing": False},
    {"kind": "categorical", "name": "town", "categories": ["Bern", "Köln", "Lyon"], "missing": ["-"]},
    {"kind": "boolean", "name": "smokes"},
]
MODELS = [
    {"kind": "logistic"},
    {"kind": "mlp", "hidden": [8, 4]},
    {"kind": "program", "source": builtin_programs()["perceptron"]},
]
LABELS = {
    "truth": "ill",
    "classes": {"kind": "categorical", "name": "ill", "categories": ["0", "1", "2"]},
    "numbers": {"kind": "numeric", "name": "ill", "transform": "signed_log"},
}


def rows_of(count, label):
    chance = random.Random(3)
    for number in range(count):
        yield {
            "age": chance.choice(["", "?", "0", *map(str, range(20, 80))]),
            "income": chance.choice(["", f"{chance.lognormvariate(9, 2):.2f}", f"-{number}.5"]),
            "town": chance.choice(["Bern", "Köln", "Lyon", "Rome", "-", ""]),
            "smokes": chance.choice(["", "true", "false"]),
            "ill": str(number % 2 if label == "truth" else number % 3 if label == "classes" else number * 7.5),
        }


def inputs_of(rows):
    truth = {"": np.nan, "true": 1.0, "false": 0.0}
    columns = {
        "age": [np.nan if row["age"] in ("", "?") else float(row["age"]) for row in rows],
        "income": [float(row["income"] or "nan") for row in rows],
        "smokes": [truth[row["smokes"]] for row in rows],
    }
    found = {name: np.array(cells).reshape(-1, 1) for name, cells in columns.items()}
    return found | {"town": np.array([row["town"] for row in rows], object).reshape(-1, 1)}


@pytest.fixture(autouse=True)
def _process_for_programs(monkeypatch, tmp_path):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))


@pytest.mark.parametrize("model", MODELS, ids=lambda model: model["kind"])
@pytest.mark.parametrize("label", LABELS)
def test_the_graph_answers_what_predict_does(tmp_path, model, label):
    rows = list(rows_of(300, label))
    path = tmp_path / "rows.csv"
    path.write_text("\n".join([",".join(rows[0]), *(",".join(row.values()) for row in rows)]) + "\n")
    training = {"epochs": 2, "batch_rows": 16, "optimiser": "adam", "learning_rate": 0.01}
    recipe = {"label": LABELS[label], "columns": COLUMNS, "model": model, "training": training, "seed": 0}
    file = train_baseline(json.dumps(recipe).encode(), [path], 2)
    expected = [list(answer.values()) if label == "classes" else [answer] for answer in predict(file, path)]

    session = onnxruntime.InferenceSession(export_model(Feature.ONNX, file), providers=["CPUExecutionProvider"])
    (found,) = session.run(None, inputs_of(rows))

    np.testing.assert_allclose(found, expected, rtol=1e-5, atol=1e-5)


@pytest.mark.tier("release")
async def test_the_graph_of_a_program_that_reads_images_takes_them(tmp_path):
    data = Path(node.app.practice.__file__).parent / "scenarios/digits/east.parquet"
    recipe = json.dumps(
        {**read_scenario("digits").recipe, "model": {"kind": "program", "source": builtin_programs()["digits"]}}
    )
    file, model, out = (
        train_baseline(recipe.encode(), [data], 1),
        tmp_path / "model.safetensors",
        tmp_path / "model.onnx",
    )
    model.write_bytes(file)
    images, _ = program_function(JobSpec.parse(recipe.encode()).recipe, "load_data")(str(data), {})

    await Member(tmp_path).models.export(model, out, data=data)

    session = onnxruntime.InferenceSession(out.read_bytes(), providers=["CPUExecutionProvider"])
    (found,) = session.run(None, {"examples": images})
    np.testing.assert_allclose(found, [list(answer.values()) for answer in predict(file, data)], atol=1e-5)
    assert b"site-packages" not in out.read_bytes()
    with pytest.raises(LearnerError, match="add --data FILE"):
        export_model(Feature.ONNX, file)
