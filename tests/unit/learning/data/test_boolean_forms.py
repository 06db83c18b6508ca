"""True and false at one member mean the same as 1 and 0 at another."""

import json

import numpy as np
import onnxruntime
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from node.base.ml.ports import LearnerError
from node.learning.backends import export_model
from node.learning.data.rows import UNKNOWN
from node.learning.data.table import read_rows
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import predict
from node.learning.spec.families import Feature
from node.learning.spec.job import JobSpec

TRUTHS = [1, 0, 0, 1, 1] * 8
FORMS = {
    "bool": [bool(truth) for truth in TRUTHS],
    "int": TRUTHS,
    "float": [float(truth) for truth in TRUTHS],
    "words": ["TRUE" if truth else "false" for truth in TRUTHS],
    "digits": [f"{truth}.0" for truth in TRUTHS],
}


def categorical(name, *categories):
    return {"kind": "categorical", "name": name, "categories": categories}


def job(column, label="y"):
    training = {"epochs": 5, "batch_rows": None, "optimiser": "adam", "learning_rate": 0.1}
    recipe = {"label": label, "columns": [column], "model": {"kind": "logistic"}, "training": training, "seed": 0}
    return json.dumps(recipe).encode()


def write(folder, x, y):
    pq.write_table(pa.table({"x": x, "y": y}), folder / "rows.parquet")
    return folder / "rows.parquet"


def read(folder, text, x, y=TRUTHS):
    return read_rows(JobSpec.parse(text).recipe, write(folder, x, y), labelled=True)


@pytest.mark.parametrize("cells", FORMS.values(), ids=FORMS)
@pytest.mark.parametrize("categories", [("false", "true"), ("False", "True"), ("0", "1")])
def test_categories_and_classes_match_every_form(tmp_path, categories, cells):
    rows = read(tmp_path, job(categorical("x", *categories), categorical("y", *categories)), cells, cells)

    assert rows.codes["x"].tolist() == rows.labels.tolist() == TRUTHS


@pytest.mark.parametrize("cells", FORMS.values(), ids=FORMS)
def test_numeric_columns_and_binary_labels_match_every_form(tmp_path, cells):
    rows = read(tmp_path, job({"kind": "numeric", "name": "x"}), cells, cells)

    assert rows.numeric["x"].tolist() == rows.labels.tolist() == TRUTHS


def test_true_among_measurements_is_an_error(tmp_path):
    with pytest.raises(LearnerError, match="not a finite number"):
        read(tmp_path, job({"kind": "numeric", "name": "x"}), ["63", "true"], [0, 1])


def test_codes_1_and_2_are_not_booleans(tmp_path):
    rows = read(tmp_path, job(categorical("x", "false", "true")), [1, 2], [0, 1])

    assert rows.codes["x"].tolist() == [UNKNOWN, UNKNOWN]


def test_a_recipe_with_both_forms_keeps_them_apart(tmp_path):
    rows = read(tmp_path, job(categorical("x", "false", "true", "0", "1")), ["1", "true"], [0, 1])

    assert rows.codes["x"].tolist() == [3, 1]


def test_other_boolean_spellings_are_not_suggested_as_classes(tmp_path):
    with pytest.raises(LearnerError, match=r"Recode it .* or in the query") as error:
        read(tmp_path, job({"kind": "numeric", "name": "x"}, categorical("y", "0. no", "1. yes")), TRUTHS)

    assert "categories" not in str(error.value)


@pytest.mark.parametrize("categories", [("False", "True"), ("0", "1")])
def test_onnx_reads_both_forms(tmp_path, categories):
    path = write(tmp_path, FORMS["bool"], TRUTHS)
    file = train_baseline(job(categorical("x", *categories)), [path], 1)
    session = onnxruntime.InferenceSession(export_model(Feature.ONNX, file), providers=["CPUExecutionProvider"])

    for texts in (FORMS["words"], FORMS["digits"], list(map(str, TRUTHS))):
        answers = session.run(None, {"x": np.array(texts, object).reshape(-1, 1)})[0][:, 0]
        assert answers.tolist() == pytest.approx(predict(file, path), abs=1e-6)
