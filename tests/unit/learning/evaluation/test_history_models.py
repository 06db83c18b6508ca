"""Trained models with history features: what their predictions depend on, and their exports."""

import json

import numpy as np
import onnxruntime
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from sklearn.metrics import r2_score, root_mean_squared_error

from node.learning.backends import backend_for, export_model
from node.learning.backends.scaling import local_scaling
from node.learning.backends.trees import TreeRows
from node.learning.data.features import statistics_of
from node.learning.data.history.features import with_history
from node.learning.data.ranges import outside_model
from node.learning.data.table import read_rows
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.feature_table import feature_table
from node.learning.evaluation.predict import judge, predict
from node.learning.export.xgboost_json import ATTRIBUTE
from node.learning.spec.coefficients import equations_of
from node.learning.spec.distribution import distribution_warnings
from node.learning.spec.families import Feature
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_forest, open_model
from node.learning.spec.preprocessing import prepare, read_preprocessing
from node.learning.trees.local import train_locally
from node.learning.trees.outputs import forest_outputs
from node.learning.trees.table import table_of

pytestmark = pytest.mark.tier("ci")

HORIZON = 3
WINDOWS = {name: [5] for name in ("mean", "std", "min", "max")} | {"drift": [[2, 20]]}
RECIPE = {
    "label": {"kind": "numeric", "name": "y"},
    "columns": [
        {"kind": "numeric", "name": "x"},
        {"kind": "categorical", "name": "state", "categories": ["off", "on"]},
        {"kind": "boolean", "name": "alarm"},
        {"kind": "date", "name": "serviced", "parts": ["weekday"], "zone": "Asia/Tokyo"},
    ],
    "seed": 0,
    "group": "g",
    "time": "t",
    "horizon": HORIZON,
    "history": {
        "step": 1,
        "features": [
            {"columns": ["x", "y", "state", "alarm"], "last": True, "lags": [3, 4]},
            {"columns": ["x", "y"], **WINDOWS},
        ],
    },
}
MODELS = {
    "trees": {"model": {"kind": "trees", "n_estimators": 5}},
    "linear": {
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.01},
    },
}
MODELS |= {
    f"relative {kind}": fields | {"history": RECIPE["history"] | {"relative": True}} for kind, fields in MODELS.items()
}
STEPWISE = {
    "step": 1,
    "every_step": True,
    "features": [{**RECIPE["history"]["features"][0], "lags": [2, 4], "recent": [1]}, RECIPE["history"]["features"][1]],
}
STEP_MODELS = {
    "steps": MODELS["linear"] | {"history": STEPWISE},
    "last": MODELS["linear"] | {"history": STEPWISE | {"naive": {"rule": "last", "smallest_unit": 0.1}}},
    "seasonal": MODELS["trees"]
    | {"history": STEPWISE | {"naive": {"rule": "seasonal", "span": 2, "smallest_unit": 1}}},
    "mean": MODELS["trees"] | {"history": STEPWISE | {"naive": {"rule": "mean", "span": 6, "smallest_unit": 1}}},
}


def random_log(seed, count=200):
    """An unsorted log with gaps and irregular and repeated times, whose label follows the inputs in its own row."""
    random = np.random.default_rng(seed)
    x, is_on = random.normal(size=count), random.random(count) < 0.5
    return {
        "g": random.integers(2, size=count),
        "t": random.integers(240, size=count) / 4,
        "x": np.where(random.random(count) < 0.1, np.nan, x),
        "state": np.where(is_on, "on", "off"),
        "alarm": x > 0,
        "serviced": random.integers(19_000, 19_100, count).astype("datetime64[D]"),
        "y": x + is_on,
    }


@pytest.fixture(scope="module")
def write(tmp_path_factory):
    path = tmp_path_factory.mktemp("history") / "log.parquet"

    def write(*logs):
        pq.write_table(pa.concat_tables(map(pa.table, logs)), path)
        return path

    return write


@pytest.fixture(scope="module")
def models(write):
    data = [write(random_log(0))]
    return {name: train_baseline(json.dumps(RECIPE | fields).encode(), data, 5) for name, fields in MODELS.items()}


@pytest.mark.parametrize("kind", MODELS)
@settings(max_examples=15, deadline=None)
@given(seed=st.integers(0, 2**32), now=st.integers(40, 160).map(lambda quarters: quarters / 4))
def test_changing_the_future_keeps_predictions(models, write, kind, seed, now):
    log, other = random_log(seed), random_log(seed + 1)
    changed = log | {name: np.where(log["t"] > now, other[name], log[name]) for name in log.keys() - {"g", "t"}}
    added = {name: values[other["t"] > now] for name, values in other.items()}

    before = np.array(predict(models[kind], write(log)))
    after = np.array(predict(models[kind], write(changed, added)))[: len(before)]

    is_due = log["t"] <= now + HORIZON
    # A matrix product in float32 may round differently for another number of rows.
    assert after[is_due] == pytest.approx(before[is_due], abs=1e-5)
    assert after[~is_due] != pytest.approx(before[~is_due], abs=1e-5)


@pytest.fixture(scope="module")
def step_models(write):
    data = [write(random_log(0))]
    return {name: train_baseline(json.dumps(RECIPE | own).encode(), data, 5) for name, own in STEP_MODELS.items()}


@pytest.mark.parametrize("kind", STEP_MODELS)
@settings(max_examples=4, deadline=None)
@given(seed=st.integers(0, 2**32), now=st.integers(40, 160).map(lambda quarters: quarters / 4))
def test_changing_the_future_keeps_the_predictions_of_every_step(step_models, write, kind, seed, now):
    preprocessing, parameters = open_model(step_models[kind])
    model = read_preprocessing(preprocessing), parameters
    recipe = model[0].recipe
    log, other = random_log(seed), random_log(seed + 1)
    changed = log | {name: np.where(log["t"] > now, other[name], log[name]) for name in log.keys() - {"g", "t"}}
    added = {name: values[other["t"] > now] for name, values in other.items()}
    files = [read_rows(recipe, write(*logs), labelled=False) for logs in ([log], [changed, added])]

    for steps in ("drawn", *range(1, HORIZON + 1)):
        pair = [with_history(recipe, rows.log, rows.label_history, steps) for rows in files]
        before, after = (np.array(backend_for(recipe).predict(model, rows, print))[: len(log["t"])] for rows in pair)
        is_due = log["t"] <= now + pair[0].numeric["y_step"]
        assert after[is_due] == pytest.approx(before[is_due], abs=1e-5)
        assert after[~is_due] != pytest.approx(before[~is_due], abs=1e-5)


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", STEP_MODELS)
def test_onnx_export_gives_the_forecast_of_every_step(step_models, write, kind):
    log = random_log(1)
    data = write(log | {"y": pa.array(log["y"], mask=log["t"] > 56)})
    table = feature_table(step_models[kind], data, print, for_onnx=True)
    inputs = {name: table[name].to_numpy().reshape(-1, 1) for name in table.column_names}

    session = onnxruntime.InferenceSession(export_model(Feature.ONNX, step_models[kind]))

    assert set(inputs["y_step"].ravel()) == {1, 2, 3}
    assert session.run(None, inputs)[0].ravel() == pytest.approx(predict(step_models[kind], data), abs=1e-5)
    assert len(session.get_modelmeta().custom_metadata_map["history"].splitlines()) == len(inputs)


@pytest.mark.tier("release")
def test_trees_that_correct_a_rule_report_the_scores_of_their_forecasts(write):
    recipe = JobSpec.from_json(RECIPE | STEP_MODELS["mean"] | {"held_out": True}).recipe
    rows = read_rows(recipe, write(random_log(0)), labelled=True)
    training, held_out = rows.part(np.arange(150)), rows.part(np.arange(150, rows.count))
    preprocessing = prepare(recipe, local_scaling(recipe, [training]))
    table = table_of(recipe, training, held_out)
    forest = encode_forest(train_locally(preprocessing, [table]))

    reported = TreeRows(preprocessing, table).metrics_of(forest)

    forecasts = backend_for(recipe).predict((preprocessing, forest), held_out, print)
    assert reported.r_squared == pytest.approx(r2_score(held_out.labels, forecasts))


@pytest.mark.tier("release")
def test_equation_of_a_corrected_rule_names_its_scale(step_models):
    (equation,) = equations_of(*open_model(step_models["last"]))

    assert equation.output == "(y - y_start) / y_scale"
    assert {"(y_lag_4 - y_start) / y_scale", "y_std_5 / y_scale", "y_step"} < {term.name for term in equation.terms}


def test_only_declared_columns_are_checked_for_units(models, write):
    preprocessing, log = open_forest(models["trees"])[0], random_log(1)
    rows = read_rows(preprocessing.recipe, write(log | {"x": log["x"] + 100 * log["t"]}), labelled=False)

    assert list(outside_model(preprocessing, rows)) == ["x"]


@pytest.mark.parametrize("kind", ["trees", "linear"])
def test_onnx_export_defines_and_takes_history(models, write, kind):
    data = write(random_log(1))
    table = feature_table(models[kind], data, print, for_onnx=True)
    inputs = {name: table[name].to_numpy().reshape(-1, 1) for name in table.column_names}

    session = onnxruntime.InferenceSession(export_model(Feature.ONNX, models[kind]))

    assert session.run(None, inputs)[0].ravel() == pytest.approx(predict(models[kind], data), abs=1e-5)
    definitions = session.get_modelmeta().custom_metadata_map["history"].splitlines()
    assert "y_mean_5: the mean of y over (t - 3 - 5, t - 3], for the same g" in definitions
    assert len(definitions) == len(inputs)
    assert session.get_modelmeta().custom_metadata_map["zones"] == "serviced: Asia/Tokyo"


def test_xgboost_export_renames_lagged_inputs(models, write):
    learner = json.loads(export_model(Feature.XGBOOST, models["trees"]))["learner"]

    first = json.loads(learner["attributes"][ATTRIBUTE])["features"][0]

    assert "the weekday in Asia/Tokyo" in learner["attributes"][ATTRIBUTE]
    assert (first["name"], first["history"]) == ("x (3 earlier)", "x in the latest row up to t - 3, for the same g")
    assert feature_table(models["trees"], write(random_log(1)), print).column_names == learner["feature_names"]


@pytest.mark.parametrize("kind", ["relative trees", "relative linear"])
def test_relative_forecast_sees_differences_and_exports_them(models, write, kind):
    data = write(random_log(1))
    levels = feature_table(models["linear"], data, print)
    inputs = {name: levels[name].to_numpy().reshape(-1, 1) for name in levels.column_names}
    for name in ("y_lag_3", "y_lag_4", "y_mean_5", "y_min_5", "y_max_5"):
        inputs[name] = inputs[name] - inputs["y_last"]

    session = onnxruntime.InferenceSession(export_model(Feature.ONNX, models[kind]))

    assert np.isnan(inputs["y_last"]).any()
    assert session.run(None, inputs)[0].ravel() == pytest.approx(predict(models[kind], data), abs=1e-5)
    definitions = session.get_modelmeta().custom_metadata_map["history"].splitlines()
    assert "y_lag_4: y at t - 4, minus y_last, for the same g" in definitions
    assert "x_lag_4: x at t - 4, for the same g" in definitions


def test_relative_network_reports_the_scores_of_its_predictions(models, write):
    log = random_log(1)

    report = judge(models["relative linear"], [write(log)])

    assert report.r_squared == pytest.approx(r2_score(log["y"], predict(models["relative linear"], write(log))))


def test_relative_forecast_reports_the_scores_of_its_predictions(write):
    recipe = JobSpec.from_json(RECIPE | MODELS["relative trees"] | {"held_out": True}).recipe
    rows = read_rows(recipe, write(random_log(0)), labelled=True)
    training, held_out = rows.part(np.arange(150)), rows.part(np.arange(150, 200))
    preprocessing = prepare(recipe, local_scaling(recipe, [training]))
    table = table_of(recipe, training, held_out)

    forest = train_locally(preprocessing, [table])

    predicted = forest_outputs(recipe, forest, held_out)
    rmse = root_mean_squared_error(held_out.labels, predicted, sample_weight=~held_out.is_missing("y_last"))
    assert forest.validation_loss[forest.rounds] == pytest.approx(rmse)
    reported = TreeRows(preprocessing, table).metrics_of(encode_forest(forest))
    assert reported.r_squared == pytest.approx(r2_score(held_out.labels, predicted))


def test_relative_equation_names_its_differences(models):
    (equation,) = equations_of(*open_model(models["relative linear"]))

    assert equation.output == "y - y_last"
    assert {"(y_lag_4 - y_last)", "y_std_5", "x_lag_4"} < {term.name for term in equation.terms}


def test_relative_forecast_notices_a_label_in_another_unit(models, write):
    recipe = open_forest(models["relative trees"])[0].recipe
    blobs = {}
    for seed, (org, shift) in enumerate({"a": 20, "b": 20, "c": 20, "kelvin": 293}.items()):
        log = random_log(seed)
        blobs[org] = statistics_of(recipe, read_rows(recipe, write(log | {"y": log["y"] + shift}), labelled=True))

    (warning,) = distribution_warnings(recipe, blobs)

    assert warning.startswith("column y: the mean is about 290 at kelvin")
