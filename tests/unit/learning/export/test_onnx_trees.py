"""ONNX Runtime on exported tree models, against Lepton's predictions for the same raw rows."""

import math
from datetime import datetime

import numpy as np
import onnxruntime
import pytest
from onnxruntime.capi.onnxruntime_pybind11_state import InvalidArgument

from node.learning.backends import export_model
from node.learning.data.table import read_rows
from node.learning.spec.families import Feature
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.modelfile import open_forest, write_model
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.trees.matrix import matrix_of
from node.learning.trees.prediction import predictions
from tests.tools.forests import naive_margins, random_forest, tree_preprocessing, tree_recipe
from tests.tools.tree_exports import COLUMNS, SHAPES, forest_file, raw_rows, stump, write_rows

pytestmark = pytest.mark.tier("ci")

OUTPUTS = {
    "binary": "y_probability",
    "two_classes": "y_probabilities",
    "classes": "y_probabilities",
    "regression": "y_predicted",
}
NUMBER = {"kind": "numeric", "name": "x"}


def run(file, rows, output=None):
    def value(column, text):
        if column.kind == "categorical":
            return text
        if text in ("", "?"):
            return math.nan
        if column.kind == "date":
            return datetime.fromisoformat(f"{text}Z").timestamp()
        return float({"true": 1, "false": 0}.get(text, text))

    inputs = {
        column.name: np.array(
            [value(column, row[column.name]) for row in rows], object if column.kind == "categorical" else np.float64
        ).reshape(-1, 1)
        for column in open_forest(file)[0].recipe.columns
    }
    session = onnxruntime.InferenceSession(export_model(Feature.ONNX, file), providers=["CPUExecutionProvider"])
    return session.run(output and [output], inputs)[0]


def expected(file, data):
    preprocessing, forest = open_forest(file)
    rows = read_rows(preprocessing.recipe, data, labelled=False)
    values = predictions(forest, naive_margins(forest, matrix_of(preprocessing.recipe, forest.features, rows)))
    return np.hstack([1 - values, values]) if len(preprocessing.recipe.classes) == 2 else values


@pytest.mark.parametrize(
    ("task", "shape"), [*((task, "deep") for task in OUTPUTS), *(("classes", shape) for shape in SHAPES[1:])]
)
def test_predictions_match(tmp_path, task, shape):
    file, rows = forest_file(task, shape)[1], raw_rows(60)

    assert run(file, rows, OUTPUTS[task]) == pytest.approx(expected(file, write_rows(tmp_path, rows)), abs=1e-12)


def test_added_categories_match_in_any_spelling(tmp_path):
    column = {"kind": "categorical", "name": "city", "categories": ["Zug"], "open": True}
    added = ("Zug", "12", "KÖLN", "Köln", "Ulm")
    preprocessing = tree_preprocessing(tree_recipe(columns=[column]))
    preprocessing = preprocessing.model_copy(update={"categories": {"city": added}})
    forest = random_forest(recipe=tree_recipe(columns=[column | {"categories": added}]))
    file = write_model(write_preprocessing(preprocessing), encode_forest(forest))
    rows = [{"id": "1", "city": text} for text in (*added, "köln ", "12.0", "NA", "Rome", "")]

    assert run(file, rows) == pytest.approx(expected(file, write_rows(tmp_path, rows)), abs=1e-12)


def test_values_are_rounded_to_float32_before_the_comparison():
    file = forest_file("regression", columns=[NUMBER], trees=(stump(0.1),), base=(0.0,))[1]

    assert run(file, [{"x": text} for text in ("0.099999994", "0.1", "")]).tolist() == [[-1], [1], [1]]


def test_no_rows_give_no_predictions():
    assert run(forest_file("classes")[1], []).shape == (0, 3)


@pytest.mark.parametrize("shape", ["deep", "empty"])
@pytest.mark.parametrize(("column", "text"), [("day_hour", "inf"), ("flag", "2"), ("plan", "gold")])
def test_an_invalid_value_fails_the_run(shape, column, text):
    plan = {"kind": "categorical", "name": "plan", "categories": ["basic"], "unknown": "refuse"}
    file = forest_file("binary", shape, columns=[*COLUMNS[-3:], plan])[1]

    with pytest.raises(InvalidArgument, match=f"Column {column}:"):
        run(file, [raw_rows(1)[0] | {"plan": "basic", column: text}])
