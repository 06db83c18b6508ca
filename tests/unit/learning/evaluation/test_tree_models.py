"""Prediction, evaluation and inspection of tree model files, against a naive traversal and scikit-learn."""

import csv
import json
from datetime import date, timedelta

import numpy as np
import pytest
from sklearn import metrics
from typer.testing import CliRunner

from node.api.training.validation import validate_file
from node.base.findings.acceptance import FindingError, require_accepted
from node.base.ml.ports import LearnerError
from node.cli.main import lepton
from node.learning.evaluation.predict import columns_of, predict
from node.learning.evaluation.scoring import report_on
from node.learning.spec.modelfile import open_forest
from node.learning.trees import outputs as forest_outputs
from tests.tools.forests import CITIES, COLUMNS, LABELS, naive_margins, random_model_file, tree_recipe

pytestmark = pytest.mark.tier("ci")


def write_rows(path, file, count=300, **fixed):
    """Write rows whose labels follow the model, and return the labels and the naive predictions."""
    preprocessing, forest = open_forest(file)
    rng, rows, matrix, known = np.random.default_rng(0), [], [], forest.features[2].categories
    for index in range(count):
        x, z = rng.normal(size=2).round(1)
        day = date(2024, 1, 1) + timedelta(int(rng.integers(366)))
        row = {"x": x, "z": z, "city": rng.choice([*CITIES, "elsewhere"]), "flag": index % 2, "day": day}
        row = {name: None if rng.random() < 0.1 else value for name, value in row.items()}
        row |= {name: values[index] for name, values in fixed.items() if index < len(values)}
        city = known.index(row["city"]) if row["city"] in known else None
        parts = (day.month - 1, day.weekday()) if row["day"] else (None, None)
        rows.append(row)
        matrix.append([row["x"], row["z"], city, row["flag"], *parts])
    with np.errstate(over="ignore"):
        raw, classes = naive_margins(forest, np.array(matrix, np.float32)), preprocessing.recipe.classes
    if forest.objective == "reg:squarederror":
        expected, labels = raw[:, 0], raw[:, 0] + rng.normal(size=count)
    else:
        odds = np.exp(raw if raw.shape[1] > 1 else np.hstack([0 * raw, raw]))
        expected = odds / odds.sum(1, keepdims=True)
        labels = np.array([rng.choice(len(row), p=row) for row in expected])
    with path.open("w", newline="") as out:
        writer = csv.writer(out)
        writer.writerow([*rows[0], "y"])
        writer.writerows([*row.values(), classes[y] if classes else y] for row, y in zip(rows, labels, strict=True))
    return labels, expected


@pytest.mark.parametrize(
    ("task", "names"),
    [
        ("binary", ["y_probability_0", "y_probability_1"]),
        ("two_classes", ["y_probability_no", "y_probability_yes"]),
        ("classes", ["y_probability_a", "y_probability_b", "y_probability_c"]),
        ("regression", ["y_predicted"]),
    ],
)
def test_predictions_from_raw_rows_equal_a_naive_traversal(tmp_path, monkeypatch, task, names):
    monkeypatch.setattr(forest_outputs, "BLOCK_CELLS", 6 * 40)
    file = random_model_file(1, task)
    _, expected = write_rows(tmp_path / "rows.csv", file, 100, x=[1e30, -1e30, 1e-300, -1e-300])

    columns = columns_of(predict(file, tmp_path / "rows.csv"), file)

    np.testing.assert_allclose(np.array([columns[name] for name in names]).T.squeeze(), expected, atol=1e-12)


@pytest.mark.parametrize("is_open", [False, True])
def test_unseen_and_rare_categories_are_reported_as_missing(tmp_path, is_open):
    columns = [column | {"open": is_open} if column["name"] == "city" else column for column in COLUMNS]
    file, notes = random_model_file(recipe=tree_recipe(columns=columns)), []
    _, expected = write_rows(tmp_path / "rows.csv", file, 5, city=["elsewhere", CITIES[-1], None, *CITIES[:2]])

    assert predict(file, tmp_path / "rows.csv", notes.append) == pytest.approx(expected[:, 1])
    assert "column city: 2 rows have a category that was absent or rare in training, which counts as missing" in notes


@pytest.mark.parametrize(
    ("values", "error", "message"),
    [([1e39], LearnerError, "row 1: the magnitude exceeds"), ([900.0] * 30, FindingError, "most values")],
)
def test_values_out_of_range_are_rejected(tmp_path, values, error, message):
    write_rows(tmp_path / "rows.csv", file := random_model_file(), 30, x=values)

    with pytest.raises(error, match=message):
        predict(file, tmp_path / "rows.csv", lambda note: require_accepted([note]))


@pytest.mark.parametrize("task", LABELS)
def test_metrics_equal_scikit_learns(tmp_path, task):
    recipe = tree_recipe(task, held_out=True, metric={"name": "loss", "direction": "minimize"})
    file = random_model_file(2, recipe=recipe)
    labels, predicted = write_rows(tmp_path / "rows.csv", file)
    if task == "regression":
        expected = {
            "r_squared": metrics.r2_score(labels, predicted),
            "mean_error": metrics.mean_absolute_error(labels, predicted),
            **dict.fromkeys(("rmse", "loss"), metrics.root_mean_squared_error(labels, predicted)),
        }
    else:
        expected = {
            "auc": metrics.roc_auc_score(
                labels, predicted if task == "classes" else predicted[:, 1], multi_class="ovr"
            ),
            "average_precision": metrics.average_precision_score(
                labels, predicted if task == "classes" else predicted[:, 1]
            ),
            "accuracy": metrics.accuracy_score(labels, predicted.argmax(1)),
            "f1": metrics.f1_score(labels, predicted.argmax(1), average="binary" if task == "binary" else "macro"),
            **dict.fromkeys(("log_loss", "loss"), metrics.log_loss(labels, predicted)),
        }
    if task == "two_classes":
        expected["average_precision_first"] = metrics.average_precision_score(labels, predicted[:, 0], pos_label=0)

    report = report_on(file, tmp_path / "rows.csv")

    assert {name: report.metrics[name].value for name in expected} == pytest.approx(expected)
    assert (report.metric, report.maximize) == ("loss", False)
    assert all(estimate.standard_error > 0 for estimate in report.metrics.values())


@pytest.mark.tier("release")
@pytest.mark.parametrize("task", ["binary", "classes"])
@pytest.mark.parametrize(("rounds", "depth"), [(0, 1), (1, 1), (1, 3)])
def test_average_precision_handles_tied_scores(tmp_path, task, rounds, depth):
    file = random_model_file(3, task, rounds=rounds, depth=depth)
    labels, predicted = write_rows(tmp_path / "rows.csv", file)

    value = report_on(file, tmp_path / "rows.csv").metrics["average_precision"].value

    expected = metrics.average_precision_score(labels, predicted if task == "classes" else predicted[:, 1])
    assert value == pytest.approx(expected)


def test_a_report_says_that_it_ignores_sample_weights(tmp_path):
    write_rows(tmp_path / "rows.csv", file := random_model_file(recipe=tree_recipe(weight="w")))

    notes = report_on(file, tmp_path / "rows.csv").notes

    assert "the metrics ignore the sample weights in column w, so rows with weight 0 count too" in notes


@pytest.mark.tier("release")
@pytest.mark.parametrize(("rounds", "depth"), [(0, 1), (1, 1), (1, 3), (5, 4)])
def test_validation_handles_tied_scores(tmp_path, rounds, depth):
    file = random_model_file(3, rounds=rounds, depth=depth)
    labels, predicted = write_rows(tmp_path / "rows.csv", file, 400)
    signs = (np.sign(predicted[labels == 1, 1][:, None] - predicted[labels == 0, 1]) + 1) / 2
    delong = np.sqrt(sum(signs.mean(axis).var(ddof=1) / signs.shape[1 - axis] for axis in (0, 1)))

    result, _ = validate_file(tmp_path, file, tmp_path / "rows.csv")

    assert result["auc"] == pytest.approx(metrics.roc_auc_score(labels, predicted[:, 1]), abs=1e-4)
    assert result["auc_std_error"] == pytest.approx(delong, rel=0.02, abs=1e-9)
    assert result["brier"] == pytest.approx(metrics.brier_score_loss(labels, predicted[:, 1]))


def test_validation_of_regression_trees(tmp_path):
    labels, predicted = write_rows(tmp_path / "rows.csv", file := random_model_file(4, "regression"))

    result, _ = validate_file(tmp_path, file, tmp_path / "rows.csv")

    assert result["r_squared"] == pytest.approx(metrics.r2_score(labels, predicted))


def test_model_show_lists_the_top_features_and_json_has_all(tmp_path):
    columns = [{"kind": "numeric", "name": f"[b]x{index}"} for index in range(40)]
    path = tmp_path / "model.safetensors"
    path.write_bytes(random_model_file(recipe=tree_recipe("classes", columns=columns)))
    command = ["--dir", str(tmp_path), "model", "show", "--model", str(path)]

    text = CliRunner().invoke(lepton, command).output
    trees = json.loads(CliRunner().invoke(lepton, [*command, "--json"]).output)["trees"]

    assert [trees[name] for name in ("trees", "rounds", "depth", "best_round")] == [15, 5, 4, 5]
    assert len(trees["importances"]) == 40
    assert "15 from 5 boosting rounds" in text
    assert [f"{one['feature']} " in text for one in trees["importances"]] == [True] * 15 + [False] * 25
