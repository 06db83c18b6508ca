"""Without pipelining, Lepton grows XGBoost's trees on the same bins."""

import numpy as np
import pandas as pd
import pytest
import xgboost
from sklearn.metrics import average_precision_score, r2_score, roc_auc_score

from node.app.authoring.drafts.trees import PATIENCE, drafted_colsample
from node.learning.data.table import read_rows
from node.learning.trees.local import train_locally
from node.learning.trees.objectives import child_weight_of, class_weights_of
from node.learning.trees.outputs import forest_outputs
from node.learning.trees.prediction import predictions
from tests.tools.growth import TASKS, WAVY_CONSTRAINTS, mixed_problem, problem_of, wavy_problem
from tests.tools.merchants import merchant_recipe, train_on, write_merchants
from tests.tools.variants import in_release, sample

SETTINGS = {"pipeline": False, "colsample_bytree": 1.0, "n_estimators": 15, "max_depth": 4, "max_bin": 64}


def xgboost_margins(problem, forest, bins):
    recipe, rows = problem.preprocessing.recipe, problem.rows
    weights = np.ones(rows.count) if rows.weights is None else rows.weights
    if recipe.classes:
        weights = weights * np.array(class_weights_of(recipe))[rows.labels.astype(int)]
    types = ["q" if feature.categories is None else "c" for feature in forest.features]
    base = np.tile(forest.base, (rows.count, 1))
    data = xgboost.DMatrix(
        bins, rows.labels, weight=weights, base_margin=base, feature_types=types, enable_categorical=True
    )
    names = {"max_depth", "learning_rate", "reg_lambda", "reg_alpha", "gamma"}
    parameters = recipe.model.model_dump(include=names) | {
        "objective": forest.objective,
        "min_child_weight": child_weight_of(recipe),
        "max_bin": 512,
        "max_cat_to_onehot": 1,
        "nthread": 1,
    }
    if recipe.constraints:
        parameters["monotone_constraints"] = tuple(recipe.constraints.get(one.column, 0) for one in forest.features)
    if len(forest.base) > 1:
        parameters["num_class"] = len(forest.base)
    elif recipe.is_classification:
        parameters["scale_pos_weight"] = recipe.model.scale_pos_weight
    booster = xgboost.train(parameters, data, recipe.model.n_estimators)
    return booster.predict(data, output_margin=True).reshape(rows.count, -1)


def assert_same_margins(problem, tolerance=2e-5):
    forest, bins = problem.with_bins()

    ours, theirs = problem.margins(forest), xgboost_margins(problem, forest, bins)

    # A row without weight may fall between two thresholds that split the other rows alike.
    counted = slice(None) if problem.rows.weights is None else problem.rows.weights > 0
    assert ours.std() > 0
    np.testing.assert_allclose(ours[counted], theirs[counted], rtol=tolerance, atol=tolerance * ours.std())


@pytest.mark.parametrize("task", sample(TASKS, "regression", "multi"))
@pytest.mark.parametrize(
    "change",
    [
        {},
        {"weighted": True},
        {"categorical": True},
        in_release({"reg_lambda": 0.0}),
        in_release({"reg_lambda": 50.0}),
        in_release({"reg_alpha": 8.0}),
        in_release({"gamma": 9.0}),
        in_release({"min_child_weight": 90.0}),
        in_release({"learning_rate": 0.7, "max_depth": 6, "n_estimators": 5}),
    ],
    ids=str,
)
def test_margins_match_xgboost(task, change):
    assert_same_margins(mixed_problem(task, count=4000, **SETTINGS | {"categorical": False} | change))


@pytest.mark.parametrize(
    ("task", "change"), [("binary", {"scale_pos_weight": 6.0}), ("multi", {"class_weights": {"a": 0.5, "c": 4.0}})]
)
def test_class_weights_match_xgboost(task, change):
    assert_same_margins(mixed_problem(task, count=4000, weighted=True, categorical=False, **SETTINGS | change))


@pytest.mark.parametrize("task", sample(TASKS, "binary"))
@pytest.mark.parametrize(("scale", "outliers"), [in_release(1e-4, 1), (80, 1), in_release(1e12, 1), in_release(1, 1e4)])
def test_raw_weights_match_xgboost(task, scale, outliers):
    settings = {"min_child_weight": 5 * scale, "reg_lambda": min(scale, 1.0)} if scale < 1 else {}
    if scale > 1e9:
        # Otherwise, leaves of single rows tie.
        settings = {"max_depth": 2}
    problem = mixed_problem(task, count=4000, weighted=True, categorical=False, **SETTINGS | settings)
    problem.rows.weights[:] *= scale
    problem.rows.weights[:10] *= outliers

    assert_same_margins(problem, tolerance=2e-5 if outliers == 1 else 1e-3)


@pytest.mark.parametrize("task", ["binary", "regression"])
@pytest.mark.parametrize(
    "change",
    [
        {},
        # XGBoost orders categories below this weight in another way.
        {"categorical": True, "min_child_weight": 0.1},
        in_release({"reg_lambda": 50.0}),
        in_release({"gamma": 9.0}),
        in_release({"learning_rate": 0.7, "max_depth": 6, "n_estimators": 5}),
        in_release({"monotone_constraints": {"up": -1, "down": 1, "other": 1}}),
    ],
    ids=str,
)
def test_monotone_constraints_match_xgboost(task, change):
    settings = SETTINGS | {"categorical": False, "monotone_constraints": WAVY_CONSTRAINTS} | change

    assert_same_margins(wavy_problem(task, count=4000, **settings))


@pytest.mark.tier("release")
@pytest.mark.parametrize("task", ["binary", "regression"])
def test_pipelined_constraints_fit_about_as_well_as_xgboosts(task):
    settings = SETTINGS | {
        "pipeline": True,
        "n_estimators": 60,
        "max_depth": 6,
        "monotone_constraints": WAVY_CONSTRAINTS,
    }
    problem = wavy_problem(task, count=4000, **settings)
    forest, bins = problem.with_bins()

    ours, theirs = problem.margins(forest), xgboost_margins(problem, forest, bins)

    score = roc_auc_score if task == "binary" else r2_score
    assert score(problem.rows.labels, ours[:, 0]) > score(problem.rows.labels, theirs[:, 0]) - 0.01


def test_every_member_scores_like_pooled_xgboost_on_its_own_merchants(tmp_path):
    recipe = merchant_recipe([f"n-{number}" for number in range(120)], n_estimators=30, max_depth=6)
    training, tests = ([write_merchants(tmp_path, member, [50] * 120, seed) for member in "ns"] for seed in (0, 1))
    pooled = pd.concat(map(pd.read_csv, training))
    dtype = pd.CategoricalDtype(sorted(set(pooled.merchant)))
    model = xgboost.XGBClassifier(n_estimators=30, learning_rate=0.1, enable_categorical=True, n_jobs=1)
    model.fit(pooled[["merchant"]].astype(dtype), pooled.fraud)

    forest = train_on(recipe, training)

    for path in tests:
        frame, ours = pd.read_csv(path), forest_outputs(recipe, forest, read_rows(recipe, path, labelled=False))
        theirs = model.predict_proba(frame[["merchant"]].astype(dtype))[:, 1]
        assert roc_auc_score(frame.fraud, ours) == pytest.approx(roc_auc_score(frame.fraud, theirs), abs=0.02)


def hard_problem(task, count, **settings):
    """One positive row in 400, or a log-normal label whose largest value is hundreds of times its median."""
    rng = np.random.default_rng(0)
    values = rng.normal(size=(6, count))
    signal = values[0] + values[1] * values[2] / 2 + np.abs(values[3]) / 2
    is_positive = rng.random(count) < 1 / (1 + np.exp(9.3 - 1.6 * signal))
    labels = is_positive if task == "binary" else np.exp(signal + rng.normal(size=count) / 2)
    return problem_of(task, {f"x{at}": own for at, own in enumerate(values)}, labels, **settings)


@pytest.mark.tier("release")
@pytest.mark.parametrize("task", ["binary", "regression"])
def test_rare_positives_and_heavy_tails_match_xgboost(task):
    assert_same_margins(hard_problem(task, 50_000, **SETTINGS), tolerance=1e-4)


@pytest.mark.tier("release")
@pytest.mark.parametrize("task", ["binary", "regression"])
def test_defaults_score_like_xgboost_on_rare_positives_and_heavy_tails(task):
    drafted = {"early_stopping_rounds": PATIENCE, "colsample_bytree": drafted_colsample(6)}
    problem = hard_problem(task, 100_000, held_out=np.arange(100_000) % 5 == 0, **drafted)
    is_test, labels = np.arange(100_000) >= 50_000, problem.rows.labels
    forest = train_locally(problem.preprocessing, problem.tables(is_test)[:1])
    matrix = problem.matrix(forest)
    train, valid = (
        xgboost.DMatrix(matrix[rows], labels[rows])
        for rows in (~is_test & ~problem.held_out, ~is_test & problem.held_out)
    )
    parameters = {"objective": forest.objective, "learning_rate": 0.1, "nthread": 1}
    booster = xgboost.train(
        parameters, train, 400, evals=[(valid, "valid")], early_stopping_rounds=40, verbose_eval=False
    )

    ours = predictions(forest, problem.margins(forest))[is_test, 0]
    theirs = booster[: booster.best_iteration + 1].predict(xgboost.DMatrix(matrix[is_test]))

    score = average_precision_score if task == "binary" else r2_score
    scores = score(labels[is_test], ours), score(labels[is_test], theirs)
    print(f"{task}: Lepton {scores[0]:.3f}, XGBoost {scores[1]:.3f}")
    assert scores[0] > scores[1] - 0.03
