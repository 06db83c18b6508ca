"""The columns that `model predict` adds, and what it says about them."""

import csv
import json

import openpyxl
import pyarrow as pa
import pytest
from pyarrow import parquet
from typer.testing import CliRunner

from node.api import Member
from node.cli.main import lepton
from node.learning.evaluation.baseline import train_baseline


def train(folder, classes):
    """A model that predicts churn for short contracts; `classes` is None for a label of 0 and 1."""
    no, yes = (classes or "01")[:2]
    (folder / "train.csv").write_text("months,churn\n" + f"3,{yes}\n40,{no}\n" * 20)
    recipe = {
        "label": {"kind": "categorical", "name": "churn", "categories": classes} if classes else "churn",
        "columns": [{"kind": "numeric", "name": "months"}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 30, "batch_rows": None, "optimiser": "sgd", "learning_rate": 1.0},
        "seed": 0,
    }
    (folder / "model.safetensors").write_bytes(train_baseline(json.dumps(recipe).encode(), [folder / "train.csv"], 1))
    (folder / "rows.csv").write_text(
        "account,code,seen,note,balance,months\n"
        "923456789012345689,12E3,2024-01-31T08:15:00+02:00,=1+1,-5,3\n"
        "923456789012345681,45E1,2024-02-01T09:00:00+02:00,fine,-2.5,40\n"
    )


def invoke(folder, *options):
    files = ["--model", folder / "model.safetensors", "--data", folder / "rows.csv"]
    return CliRunner().invoke(lepton, ["model", "predict", *map(str, [*files, *options])])


def predict(folder, *options):
    result = invoke(folder, *options)
    assert result.exit_code == 0, result.exception
    return result.output


@pytest.mark.parametrize("classes", [["No", "Yes"], None])
def test_each_class_has_a_column_with_its_probability(tmp_path, classes):
    train(tmp_path, classes)
    no, yes = classes or "01"

    output = predict(tmp_path, "--out", tmp_path / "out.csv")

    leaves, stays = csv.DictReader((tmp_path / "out.csv").read_text().splitlines())
    assert float(leaves[f"churn_probability_{yes}"]) > 0.9 > 0.1 > float(stays[f"churn_probability_{yes}"])
    assert float(stays[f"churn_probability_{no}"]) == pytest.approx(1 - float(stays[f"churn_probability_{yes}"]))
    assert stays["churn_probability"] == stays["churn_probability_No" if classes else "churn_probability_1"]
    assert f"churn_probability_{yes}: the probability that churn is {yes}" in output
    assert f"churn_probability: the probability {'of the predicted class' if classes else 'that churn is 1'}" in output
    assert (leaves["note"], leaves["balance"]) == ("'=1+1", "-5")
    assert "apostrophe before 1 cell" in output


def test_keep_writes_only_the_chosen_columns_and_the_predictions(tmp_path):
    train(tmp_path, None)

    predict(tmp_path, "--keep", "code", "--keep", "account", "--out", tmp_path / "out.csv")

    header, leaves, stays = csv.reader((tmp_path / "out.csv").read_text().splitlines())
    assert header == ["code", "account", "churn_probability", "churn_probability_0", "churn_probability_1"]
    assert (leaves[:2], stays[:2]) == (["12E3", "923456789012345689"], ["45E1", "923456789012345681"])
    assert float(leaves[2]) > 0.9 > 0.1 > float(stays[2])


@pytest.mark.parametrize(
    ("column", "out", "reason"),
    [("acount", "out.csv", "cannot keep 'acount': choose among"), ("account", "out.npy", "use --out FILE.csv")],
)
def test_keep_that_cannot_apply_writes_nothing(tmp_path, column, out, reason):
    train(tmp_path, None)

    result = invoke(tmp_path, "--keep", column, "--out", tmp_path / out)

    assert reason in str(result.exception)
    assert not (tmp_path / out).exists()


def test_the_preview_of_many_classes_stays_short(tmp_path):
    train(tmp_path, [f"[c{number}]" for number in range(40)])

    output = predict(tmp_path)

    assert "5 of 42 columns" in output
    assert "churn_probability_[c0]: the probability that churn is [c0]" in output
    assert "30 more classes" in output


async def test_the_client_explains_the_columns_and_writes_the_rows_unchanged(tmp_path):
    train(tmp_path, ["No", "Yes"])

    predictions = await Member(tmp_path).models.predict(tmp_path / "model.safetensors", tmp_path / "rows.csv")
    predictions.write(tmp_path / "rows.csv", tmp_path / "out.xlsx")

    assert predictions.columns["churn_probability_Yes"] == [answer["Yes"] for answer in predictions.answers]
    assert list(predictions.meanings) == list(predictions.columns)
    _, first, second = openpyxl.load_workbook(tmp_path / "out.xlsx").worksheets[0].values
    assert first[:7] == ("923456789012345689", "12E3", "2024-01-31T08:15:00+02:00", "=1+1", -5, 3, "Yes")
    assert (second[0], second[-1]) == ("923456789012345681", predictions.answers[1]["Yes"])


async def test_a_text_column_of_a_parquet_file_stays_text(tmp_path):
    train(tmp_path, None)
    data = tmp_path / "rows.parquet"
    parquet.write_table(pa.table({"account": ["17", "18"], "months": [3, 40]}), data)

    predictions = await Member(tmp_path).models.predict(tmp_path / "model.safetensors", data)
    predictions.write(data, tmp_path / "out.parquet")

    assert parquet.read_table(tmp_path / "out.parquet")["account"].to_pylist() == ["17", "18"]
