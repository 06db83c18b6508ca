"""For an untidy or invalid cell, the ONNX graph gives the same answer as `predict`, or an error."""

import csv
import json
import math
import random

import numpy as np
import onnxruntime
import pytest
from onnxruntime.capi.onnxruntime_pybind11_state import InvalidArgument

from node.base.ml.ports import LearnerError
from node.learning.backends import export_model
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import predict
from node.learning.spec.families import Feature

pytestmark = pytest.mark.tier("ci")

CATEGORIES = ["Male", "New York", "Köln", "Straße", "12", "7", "7.0", "a", "A", "m²", "a.c", "None", "+A", "Οδός"]
USUAL = {"kind": "Male", "plan": "basic", "age": 30.0, "smokes": 1.0}
SPELLINGS = [
    *CATEGORIES,
    *("male", "MALE", " Male\t", "\ufeffmale\u00a0", "\uff2dale", "Mal e", "Males", "new  york", "New\u00a0York"),
    *("KÖLN", "Ko\u0308ln", "Koln", "STRASSE", "straße", "ΟΔΌΣ", "12.0", " 12.00", "12.5", "\uff11\uff12", "7.00"),
    *(" a", "A ", "M²", "m2", "abc", "none", "+a", "'+A", "Rome", "two\nlines"),
    *("", "  ", "unknown", "Unknown ", "99.0", "NULL", "\\N", "<NA>"),
]


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    generator = random.Random(1)
    rows = [
        {"kind": kind, "plan": generator.choice(["basic", "gold"]), "age": generator.randrange(20, 80), "smokes": n % 2}
        | {"y": int(generator.random() < (at + 1) / 17)}
        for at, kind in enumerate([*CATEGORIES, "", "other"])
        for n in range(20)
    ]
    recipe = {
        "label": "y",
        "columns": [
            {"kind": "categorical", "name": "kind", "categories": CATEGORIES, "missing": ["unknown", "99"]},
            {"kind": "categorical", "name": "plan", "categories": ["basic", "gold"], "unknown": "refuse"},
            {"kind": "numeric", "name": "age", "missing": [-99.9, "1e31"]},
            {"kind": "boolean", "name": "smokes"},
        ],
        "model": {"kind": "logistic"},
        "training": {"epochs": 20, "batch_rows": None, "optimiser": "adam", "learning_rate": 0.1},
        "seed": 0,
    }
    file = train_baseline(json.dumps(recipe).encode(), [write(tmp_path_factory.mktemp("model"), rows)], 1)
    return file, onnxruntime.InferenceSession(export_model(Feature.ONNX, file), providers=["CPUExecutionProvider"])


def write(folder, rows):
    with (folder / "rows.csv").open("w", newline="", encoding="utf-8") as file:
        writer = csv.DictWriter(file, rows[0])
        writer.writeheader()
        writer.writerows(rows)
    return folder / "rows.csv"


def run(session, rows):
    inputs = {
        name: np.array([[row[name]] for row in rows], object if isinstance(usual, str) else np.float64)
        for name, usual in USUAL.items()
    }
    return session.run(None, inputs)[0][:, 0].tolist()


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("column", "value"),
    [
        *(("kind", text) for text in SPELLINGS),
        *(("plan", text) for text in (" GOLD", "")),
        *(("age", number) for number in (math.nan, -99.9, 1e31, 1e29, -5000.0)),
        *(("smokes", number) for number in (math.nan, 0.0)),
    ],
)
def test_both_give_the_same_answer(tmp_path, model, column, value):
    file, session = model
    rows = [USUAL, USUAL, USUAL | {column: value}]

    assert run(session, rows) == pytest.approx(predict(file, write(tmp_path, rows)), abs=1e-6)


def test_the_model_tells_all_categories_apart(model):
    answers = run(model[1], [USUAL | {"kind": kind} for kind in [*CATEGORIES, "", "Rome"]])

    assert np.diff(sorted(answers)).min() > 1e-5


@pytest.mark.parametrize(
    ("column", "value"), [("plan", "silver"), ("age", math.inf), ("age", -1e32), ("smokes", 2.0), ("smokes", 0.5)]
)
def test_both_reject_an_invalid_value(tmp_path, model, column, value):
    file, session = model
    rows = [USUAL, USUAL, USUAL | {column: value}]

    with pytest.raises(LearnerError, match=f"Column {column}"):
        predict(file, write(tmp_path, rows))
    with pytest.raises(InvalidArgument, match=f"Column {column}"):
        run(session, rows)


@pytest.mark.parametrize("text", ["NA", "nan", " ? "])
def test_the_graph_rejects_text_that_only_a_whole_file_shows_to_be_missing(model, text):
    with pytest.raises(InvalidArgument, match=r"Column kind: .* is ambiguous"):
        run(model[1], [USUAL | {"kind": text}])
