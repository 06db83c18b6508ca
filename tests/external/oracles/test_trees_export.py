"""XGBoost and SHAP on exported tree models, against Lepton's predictions for raw rows."""

import json
import re
import runpy
import warnings

import numpy as np
import pandas as pd
import pytest
import xgboost

from node.learning.data.table import read_rows
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.feature_table import feature_table, write_feature_table
from node.learning.evaluation.predict import predict as predict_rows
from node.learning.export.feature_table import exported_features
from node.learning.export.xgboost_json import write_xgboost
from node.learning.spec.forest import feature_names
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.modelfile import open_forest, write_model
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.trees.importance import importances
from node.learning.trees.matrix import matrix_of
from node.learning.trees.prediction import margins, predictions
from tests.tools import ROOT
from tests.tools.forests import LABELS
from tests.tools.growth import TASKS, WAVY_CONSTRAINTS, mixed_problem, steps_of, wavy_problem
from tests.tools.tree_exports import COLUMNS, SHAPES, forest_file, raw_rows, stump, write_rows
from tests.tools.variants import sample

with warnings.catch_warnings():
    # SHAP's colour maps use deprecated functions of Matplotlib.
    warnings.simplefilter("ignore", PendingDeprecationWarning)
    import shap

pytestmark = pytest.mark.filterwarnings("ignore:::(shap|numba|sklearn)")
recodes = pytest.mark.skipif(int(xgboost.__version__[0]) < 3, reason="XGBoost 3.1 added the names of categories")

NUMBER = {"kind": "numeric", "name": "x"}
CITY = {"kind": "categorical", "name": "city", "categories": ["Zug", "Bern", "Aarau", "Rare"]}


class Export:
    """A model as XGBoost loads it, the feature table as pandas reads it, and Lepton's results."""

    def __init__(self, folder, file, rows):
        preprocessing, self.forest = open_forest(file)
        self.recipe, self.data, self.path = preprocessing.recipe, write_rows(folder, rows), folder / "model.json"
        self.path.write_bytes(write_xgboost(file))
        self.booster = xgboost.Booster(model_file=self.path)
        estimator = xgboost.XGBClassifier if self.recipe.is_classification else xgboost.XGBRegressor
        self.estimator = estimator(enable_categorical=True)
        self.estimator.load_model(self.path)
        self.table = feature_table(file, self.data, lambda _: None)
        write_feature_table(self.table, folder / "features.parquet")
        self.frame = pd.read_parquet(folder / "features.parquet")
        matrix = matrix_of(self.recipe, self.forest.features, read_rows(self.recipe, self.data, labelled=False))
        self.margins = margins(self.forest, matrix)
        self.predictions = predictions(self.forest, self.margins)

    def predict(self, frame, **options):
        return self.booster.predict(xgboost.DMatrix(frame, enable_categorical=True), **options)

    def check(self, frame):
        assert self.predict(frame).reshape(self.predictions.shape) == pytest.approx(self.predictions, abs=1e-5)


@pytest.mark.parametrize("shape", sample(SHAPES, "deep", "empty"))
@pytest.mark.parametrize("task", LABELS)
def test_predictions_match_and_shap_values_add_up(tmp_path, task, shape):
    export = Export(tmp_path, forest_file(task, shape)[1], raw_rows())
    estimator, outputs = export.estimator, len(export.forest.base)

    predict = estimator.predict if task == "regression" else estimator.predict_proba
    contributions = export.predict(export.frame, pred_contribs=True).reshape(200, outputs, -1)
    explanation = shap.TreeExplainer(estimator)(export.frame)

    export.check(export.frame)
    export.check(export.table.to_pandas())
    assert predict(export.frame).reshape(200, -1)[:, -outputs:] == pytest.approx(export.predictions, abs=1e-5)
    assert contributions.sum(2) == pytest.approx(export.margins, abs=1e-5)
    assert (explanation.values.sum(1) + explanation.base_values).reshape(200, -1) == pytest.approx(
        export.margins, abs=1e-5
    )


def test_importances_match(tmp_path):
    export = Export(tmp_path, forest_file("classes", "all_left")[1], raw_rows(20))
    exported = [feature.name for feature in exported_features(export.recipe, export.forest)]
    names = dict(zip(feature_names(export.forest.features), exported, strict=True))

    for kind, field in (("weight", "splits"), ("total_gain", "gain"), ("total_cover", "cover")):
        expected = {names[entry.feature]: getattr(entry, field) for entry in importances(export.forest) if entry.splits}
        assert export.booster.get_score(importance_type=kind) == pytest.approx(expected, rel=1e-5)


@pytest.mark.parametrize("base", [-20.0, -9.0, 9.0, 11.5, 20.0])
def test_extreme_base_rates_keep_their_margin(tmp_path, base):
    export = Export(tmp_path, forest_file("binary", base=(base,))[1], raw_rows(20))

    assert export.predict(export.frame, output_margin=True) == pytest.approx(export.margins[:, 0], abs=1e-5)


def test_the_regression_error_is_relative_to_the_prediction(tmp_path):
    export = Export(tmp_path, forest_file("regression", base=(3e6,))[1], raw_rows(20))

    assert export.predict(export.frame) == pytest.approx(export.margins[:, 0], rel=1e-5)


@pytest.mark.parametrize("threshold", [0.1, -0.3, 1e-40, 16_777_218.0, 1.2345678e29, 7.038531e-26])
def test_values_next_to_a_threshold_go_the_same_way(tmp_path, threshold):
    exact = np.float32(threshold)
    below, above = (float(np.nextafter(exact, np.float32(end))) for end in (-np.inf, np.inf))
    values = np.linspace(below, above, 9).tolist()
    file = forest_file("regression", columns=[NUMBER], trees=(stump(exact),), base=(0.0,))[1]

    export = Export(tmp_path, file, [{"x": repr(value)} for value in values])

    assert set(export.margins[:, 0]) == {-1, 1}
    export.check(export.frame)
    export.check(pd.DataFrame({"x": values}))


@pytest.mark.parametrize("city", ["Bern", "Unseen", ""])
def test_a_single_row_keeps_all_categories(tmp_path, city):
    export = Export(tmp_path, forest_file("binary")[1], [raw_rows(1)[0] | {"city": city}])

    export.check(export.frame)


def test_the_attribute_suffices_to_rebuild_the_features(tmp_path):
    export = Export(tmp_path, forest_file("two_classes")[1], raw_rows())
    raw, columns = pd.read_csv(export.data, dtype=str, keep_default_na=False), {}
    export.booster.save_model(tmp_path / "saved.json")
    description = json.loads(xgboost.Booster(model_file=tmp_path / "saved.json").attr("lepton"))

    for feature in description["features"]:
        text = raw[feature["column"]].replace("", None)
        if feature.get("categories"):
            names = {name.casefold(): exported for name, exported in feature["categories"].items()}
            cells = text.str.strip().str.casefold().str.removesuffix(".0").map(names)
            columns[feature["name"]] = pd.Categorical(cells, list(names.values()))
        elif feature["kind"] == "numeric":
            columns[feature["name"]] = text.mask(text.isin(map(str, feature["missing"]))).astype(float)
        elif feature["kind"] in ("boolean", "categorical"):
            columns[feature["name"]] = text.map({"true": 1, "1": 1, "false": 0, "0": 0})
        else:
            time = pd.to_datetime(text).dt
            parts = {"month": time.month - 1, "weekday": time.day_of_week, "hour": time.hour}
            columns[feature["name"]] = parts[feature["kind"]]

    assert description["classes"] == ["no", "yes"]
    export.check(pd.DataFrame(columns))


@pytest.mark.parametrize("task", ["binary", "two_classes", "classes"])
def test_the_manuals_script_runs(tmp_path, monkeypatch, task):
    export = Export(tmp_path, forest_file(task)[1], raw_rows(20))
    page = (ROOT / "docs" / "predictions.md").read_text()
    [script] = re.findall(r"```python file=explain.py\n(.*?)```", page, re.DOTALL)
    (tmp_path / "explain.py").write_text(script)
    monkeypatch.chdir(tmp_path)

    probabilities = runpy.run_path("explain.py")["probabilities"]

    assert probabilities[(export.recipe.classes or "1")[-1]].to_numpy() == pytest.approx(
        export.predictions[:, -1], abs=1e-5
    )


@pytest.mark.parametrize("task", TASKS)
def test_a_trained_model_has_the_same_margins(tmp_path, task):
    problem = mixed_problem(task, n_estimators=30, weighted=True)
    file = write_model(write_preprocessing(problem.preprocessing), encode_forest(problem.train()))
    columns = {name: np.where(np.isnan(values), None, values) for name, values in problem.rows.numeric.items()}
    columns["g"] = [f"c{code}" if code >= 0 else "" for code in problem.rows.codes["g"]]

    export = Export(tmp_path, file, pd.DataFrame(columns).to_dict("records"))

    contributions = export.predict(export.frame, pred_contribs=True).reshape(*export.margins.shape, -1)
    assert contributions.sum(2) == pytest.approx(export.margins, abs=1e-5, rel=1e-5)


@recodes
def test_a_data_frame_is_recoded_by_name(tmp_path):
    rows = [{"x": x, "city": city} for x in (-1, 0.5) for city in ("Bern", "Zug", "")]
    export = Export(tmp_path, forest_file("binary", columns=[NUMBER, CITY])[1], rows)

    frame = pd.read_csv(export.data, dtype={"city": "category"}).set_axis(export.frame.columns, axis=1)

    assert frame.iloc[:, 1].cat.codes.tolist() != export.frame.iloc[:, 1].cat.codes.tolist()
    export.check(frame)
    assert export.estimator.predict_proba(frame)[:, 1:] == pytest.approx(export.predictions, abs=1e-5)


@pytest.mark.parametrize(
    ("column", "cells"),
    [
        (CITY, pd.Categorical(["Bern", "Unseen"])),
        (CITY, pd.Categorical(["Bern", "Rare"])),
        (COLUMNS[2], pd.Categorical(["Köln", "Zug"])),
        (COLUMNS[3], [3, 7]),
        (COLUMNS[3], pd.Categorical([3, 7])),
        (COLUMNS[1], [-99.9, 1.0]),
    ],
)
def test_a_raw_column_that_would_be_misread_is_an_error(tmp_path, column, cells):
    rows = [{"x": 1, column["name"]: ""}]
    export = Export(tmp_path, forest_file("binary", columns=[NUMBER, column])[1], rows)
    frame = pd.DataFrame({"x": [0.0, 1.0], column["name"]: cells})

    for predict in (export.predict, export.estimator.predict_proba):
        with pytest.raises(ValueError, match="feature_names mismatch"):
            predict(frame)


def test_reordered_columns_are_an_error(tmp_path):
    export = Export(tmp_path, forest_file("binary")[1], raw_rows(20))

    for predict in (export.predict, export.estimator.predict_proba):
        with pytest.raises(ValueError, match="feature_names mismatch"):
            predict(export.frame.iloc[:, ::-1])


@pytest.mark.parametrize("task", ["binary", "regression"])
def test_an_export_is_monotone_and_names_its_constraints(task):
    problem = wavy_problem(task, categorical=False, monotone_constraints=WAVY_CONSTRAINTS, n_estimators=30, max_depth=6)
    forest = problem.train()
    file = write_model(write_preprocessing(problem.preprocessing), encode_forest(forest))
    booster, matrix = xgboost.Booster(model_file=bytearray(write_xgboost(file))), problem.matrix(forest)
    data = xgboost.DMatrix(matrix, problem.rows.labels, feature_names=booster.feature_names)

    continued = xgboost.train({"monotone_constraints": booster.attr("monotone_constraints")}, data, xgb_model=booster)

    assert booster.attr("monotone_constraints") == "(1,-1,0)"
    assert booster.inplace_predict(matrix) == pytest.approx(
        predictions(forest, problem.margins(forest))[:, 0], abs=1e-5
    )
    for model in (booster, continued):
        for at, direction in enumerate(WAVY_CONSTRAINTS.values()):
            assert (direction * steps_of(model.inplace_predict, matrix, at)).min() == 0


def test_relative_forecast_needs_its_base_margin(tmp_path):
    rows = [{"t": at, "x": at % 5, "y": at + 3 * (at % 5)} for at in range(200)]
    history = {"step": 1, "relative": True, "features": [{"columns": ["y"], "last": True, "lags": [5]}]}
    recipe = {"label": NUMBER | {"name": "y"}, "columns": [NUMBER], "model": {"kind": "trees"}, "seed": 0}
    recipe |= {"time": "t", "horizon": 2, "history": history}
    file = train_baseline(json.dumps(recipe).encode(), [write_rows(tmp_path, rows)], 10)
    export = Export(tmp_path, file, rows)

    with pytest.raises(ValueError, match="feature_names mismatch"):
        export.estimator.predict(export.frame)
    start = export.frame.pop("base_margin")

    assert list(start[2:]) == pytest.approx([row["y"] for row in rows[:-2]])
    forecast = export.estimator.predict(export.frame, base_margin=start)
    assert forecast == pytest.approx(predict_rows(file, export.data), abs=1e-3)


def test_forecast_that_corrects_a_rule_needs_its_start_and_scale(tmp_path):
    rows = [{"t": at, "x": at % 5, "y": at + 3 * (at % 5)} for at in range(200)]
    history = {"step": 1, "every_step": True, "features": [{"columns": ["y"], "last": True, "lags": [5]}]}
    history["naive"] = {"rule": "mean", "span": 3, "smallest_unit": 1}
    recipe = {"label": NUMBER | {"name": "y"}, "columns": [NUMBER], "model": {"kind": "trees"}, "seed": 0}
    recipe |= {"time": "t", "horizon": 2, "history": history}
    file = train_baseline(json.dumps(recipe).encode(), [write_rows(tmp_path, rows)], 10)
    export = Export(tmp_path, file, rows)

    with pytest.raises(ValueError, match="feature_names mismatch"):
        export.estimator.predict(export.frame)
    start, scale = export.frame.pop("(start)"), export.frame.pop("(scale)")

    forecast = start + scale * export.estimator.predict(export.frame)
    assert list(forecast) == pytest.approx(predict_rows(file, export.data), abs=1e-3)
