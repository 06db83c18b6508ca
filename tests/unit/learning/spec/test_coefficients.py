"""A linear model's coefficients in the units of its columns, and the note about class weights."""

import json

import numpy as np
import polars as pl
import pytest
from typer.testing import CliRunner

from node.cli.main import lepton
from node.learning.evaluation.predict import _class_weighting, predict
from node.learning.spec.coefficients import equations_of
from node.learning.spec.modelfile import open_model, write_model
from node.learning.spec.preprocessing import all_categories, prepare, write_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import Scaling

pytestmark = pytest.mark.tier("ci")

COLUMNS = [
    {"kind": "numeric", "name": "age", "unit": "years"},
    {"kind": "categorical", "name": "region", "categories": ["north", "south"]},
    {"kind": "numeric", "name": "income", "transform": "signed_log", "indicate_missing": False},
    {"kind": "boolean", "name": "owner"},
    {"kind": "date", "name": "seen", "parts": ["weekday", "month", "hour"]},
]
SCALES = {"age": (48.0, 16.0), "income": (10.0, 0.5), "y": (3.0, 2.0)}
TWO = {"kind": "categorical", "name": "y", "categories": ["no", "yes"]}


def recipe_of(label, **fields):
    return Recipe.model_validate_json(json.dumps({"label": label, "columns": COLUMNS, "seed": 0, **fields}))


def model_file(label, **weights):
    training = {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1, **weights}
    recipe = recipe_of(label, model={"kind": "logistic"}, training=training, clip=1.5)
    numeric = {column.name: SCALES[column.name] for column in recipe.numeric}
    preprocessing = prepare(recipe, Scaling(numeric, all_categories(recipe)))
    parameters = np.random.RandomState(1).normal(0, 0.15, preprocessing.length).astype("<f4")
    return write_model(write_preprocessing(preprocessing), parameters.tobytes())


@pytest.fixture
def rows(tmp_path):
    random = np.random.RandomState(0)
    frame = pl.DataFrame(
        {
            "age": random.uniform(18, 80, 200),
            "region": random.choice(["north", "south"], 200),
            "income": random.lognormal(10, 0.5, 200),
            "owner": random.choice(["true", "false"], 200),
            "seen": pl.from_epoch(pl.Series(random.randint(10**9, 11 * 10**8, 200))),
        }
    )
    frame = pl.DataFrame([column.scatter(np.sort(random.permutation(200)[:20]), None) for column in frame])
    frame.write_csv(tmp_path / "rows.csv", datetime_format="%F %T")
    return frame


def by_hand(equation, frame):
    """What a reader computes from the printed terms and the raw rows."""
    values = {
        **frame.to_dict(),
        "signed_log(income)": frame["income"].log1p(),
        "weekday(seen)": frame["seen"].dt.strftime("%A"),
        "month(seen)": frame["seen"].dt.strftime("%-m"),
        "hour(seen)": frame["seen"].dt.strftime("%-H"),
    }
    total = equation.intercept
    for term in equation.terms:
        name, _, level = term.name.partition(" = ")
        if level:
            total += term.coefficient * values[name].eq_missing(level).cast(float)
        elif term.limits:
            total += term.coefficient * values[name].clip(*term.limits).fill_null(0)
        else:
            total += term.coefficient * values[name.removesuffix(" is missing")].is_null().cast(float)
    return total.to_numpy()


@pytest.mark.parametrize(
    ("label", "response"),
    [
        ("y", lambda sums: 1 / (1 + np.exp(-sums))),
        (TWO, lambda sums: 1 / (1 + np.exp(sums * [1, -1]))),
        ({**TWO, "categories": ["a", "b", "c"]}, lambda sums: np.exp(sums) / np.exp(sums).sum(1, keepdims=True)),
        ({"kind": "numeric", "name": "y"}, lambda sums: sums),
        ({"kind": "numeric", "name": "y", "transform": "signed_log"}, lambda sums: np.sign(sums) * np.expm1(abs(sums))),
        ({"kind": "survival", "name": "days", "event": "y"}, lambda sums: sums),
    ],
)
def test_coefficients_reproduce_predictions_from_raw_rows(rows, tmp_path, label, response):
    file = model_file(label)

    sums = np.column_stack([by_hand(equation, rows) for equation in equations_of(*open_model(file))])

    np.testing.assert_allclose(response(sums), pl.DataFrame(predict(file, tmp_path / "rows.csv")), 1e-5, 1e-5)


def test_model_show_prints_coefficients(tmp_path):
    (path := tmp_path / "model.safetensors").write_bytes(model_file("y"))
    command = ["model", "show", "--model", str(path)]

    printed = " ".join(CliRunner().invoke(lepton, command).output.replace("│", " ").split())
    (equation,) = json.loads(CliRunner().invoke(lepton, [*command, "--json"]).output)["coefficients"]

    assert "coefficients: log odds that y is 1" in printed
    assert f"age {equation['terms'][0]['coefficient']:.6g} years 24 to 72" in printed


@pytest.mark.usefixtures("rows")
@pytest.mark.parametrize(
    ("label", "weights", "is_noted"),
    [
        ("y", {}, False),
        ("y", {"positive_weight": 5}, True),
        (TWO, {"class_weights": {"yes": 5}}, True),
        (TWO, {"class_weights": {"yes": 5, "no": 5}}, False),
    ],
)
def test_predictions_note_unequal_class_weights(tmp_path, label, weights, is_noted):
    notes = []

    predict(model_file(label, **weights), tmp_path / "rows.csv", notes.append)

    assert any("not calibrated" in note for note in notes) == is_noted


@pytest.mark.parametrize(
    ("label", "weights", "setting"),
    [
        ("y", {}, None),
        ("y", {"scale_pos_weight": 9}, "scale_pos_weight = 9"),
        (TWO, {"class_weights": {"no": 2}}, "class_weights"),
    ],
)
def test_class_weights_of_trees_are_recognized(label, weights, setting):
    assert _class_weighting(recipe_of(label, model={"kind": "trees", **weights}, columns=COLUMNS[:1])) == setting
