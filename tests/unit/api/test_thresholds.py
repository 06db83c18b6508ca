"""`lepton model predict --threshold`."""

import csv
import json

import numpy as np
import pytest
from typer.testing import CliRunner

from node.api import Member
from node.base.ml.ports import LearnerError
from node.cli.main import lepton
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import columns_of
from node.learning.evaluation.thresholds import Threshold
from tests.tools.forests import random_model_file, tree_recipe
from tests.tools.tree_jobs import COLUMNS, HEADER, LABELS, tree_rows

pytestmark = pytest.mark.tier("ci")

TRAINING = {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1}
MODELS = {"trees": {"model": {"kind": "trees"}}, "logistic": {"model": {"kind": "logistic"}, "training": TRAINING}}


def train(folder, task, model="trees"):
    data, path = folder / "rows.csv", folder / "model.safetensors"
    data.write_text(HEADER + tree_rows(0))
    recipe = {"label": LABELS[task], "columns": COLUMNS, "seed": 0, **MODELS[model]}
    path.write_bytes(train_baseline(json.dumps(recipe).encode(), [data], 5))
    return path, data


def run(folder, task, *options):
    model, data = train(folder, task)
    command = ["--dir", folder, "model", "predict", "--model", model, "--data", data, *options]
    return CliRunner().invoke(lepton, list(map(str, command)))


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize(
    ("task", "label", "prefix", "positive", "negative"),
    [
        ("binary", "late", "", 1, 0),
        ("binary", "late", "0=", 0, 1),
        ("two_classes", "verdict", "", "yes", "no"),
        ("two_classes", "verdict", "no=", "no", "yes"),
    ],
)
async def test_a_class_is_predicted_from_its_threshold_on(tmp_path, model, task, label, prefix, positive, negative):
    paths = train(tmp_path, task, model)
    async with Member(tmp_path) as member:
        plain = await member.models.predict(*paths)
        probabilities = plain.columns[f"{label}_probability_{positive}"]
        value = sorted(probabilities)[150]

        decided = await member.models.predict(*paths, threshold=f"{prefix}{value}" if prefix else value)

    predicted = decided.columns[f"{label}_predicted"]
    assert predicted == [positive if probability >= value else negative for probability in probabilities]
    assert decided.answers == plain.answers
    assert decided.meanings[f"{label}_predicted"].startswith(f"{positive} if its probability is at least {value}")
    if task == "two_classes":
        assert decided.columns["verdict_probability"] == list(map(dict.get, plain.answers, predicted, strict=True))


def test_the_command_writes_the_column(tmp_path):
    result = run(tmp_path, "binary", "--threshold", "0.4", "--out", tmp_path / "out.csv")

    rows = list(csv.DictReader((tmp_path / "out.csv").read_text("utf-8-sig").splitlines()))
    assert [row["late_predicted"] for row in rows] == [str(int(float(row["late_probability"]) >= 0.4)) for row in rows]
    assert "late_predicted: 1 if its probability is at least 0.4, and otherwise 0" in result.output


@pytest.mark.parametrize(("option", "name"), [("--json", "out.json"), ("--out", "out.npy")])
def test_an_output_without_columns_is_refused(tmp_path, option, name):
    result = run(tmp_path, "binary", "--threshold", "0.4", option, tmp_path / name)

    assert "have only probabilities" in " ".join(f"{result.output} {result.exception}".split())
    assert not (tmp_path / name).exists()


@pytest.mark.parametrize(
    ("task", "given", "message"),
    [
        ("regression", 0.5, "predicts no classes"),
        ("classes", "a=0.5", "has 3 classes"),
        ("two_classes", "maybe=0.5", "names the class 'maybe', but the model has no and yes"),
        *(("binary", given, "from 0 to 1") for given in (20, -0.1, "20%", "0,2", "", "1=", float("nan"), True)),
    ],
)
def test_a_threshold_that_cannot_apply_is_refused(task, given, message):
    with pytest.raises(LearnerError, match=message):
        Threshold.parse(tree_recipe(task), given)


def test_maps_of_probabilities_take_no_threshold():
    with pytest.raises(LearnerError, match="predicts arrays"):
        columns_of([np.zeros((2, 2))], random_model_file(), Threshold(0.5, "1", "0"))
