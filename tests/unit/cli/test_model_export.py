"""`model export` and `model features` for trees.

tests/external/oracles/test_trees_export.py runs the results in XGBoost.
"""

import json

import numpy as np
import pyarrow.parquet as pq
import pytest
from typer.testing import CliRunner

from node.api import InvalidArgument
from node.base.findings.acceptance import FindingError
from node.base.ml.ports import LearnerError
from node.cli.main import lepton
from node.learning.data.table import read_rows
from node.learning.export.feature_table import exported_features
from node.learning.spec.modelfile import open_forest, write_model
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.trees.matrix import matrix_of
from tests.tools.forests import LABELS, naive_margins, tree_preprocessing, tree_recipe
from tests.tools.tree_exports import SHAPES, forest_file, raw_rows, write_rows

pytestmark = pytest.mark.tier("ci")


def run(folder, file, command, out, *options):
    (folder / "model.safetensors").write_bytes(file)
    words = ["model", command, "--model", folder / "model.safetensors", "--out", folder / out, *options]
    return CliRunner().invoke(lepton, list(map(str, words)), catch_exceptions=False)


def xgboost_margins(learner, table):
    """Evaluate a model as XGBoost's documentation of the format describes."""
    model, score = learner["gradient_booster"]["model"], float(learner["learner_model_param"]["base_score"])
    base = np.log(score / (1 - score)) if learner["objective"]["name"] == "binary:logistic" else score
    result = np.full((table.num_rows, max(model["tree_info"]) + 1), base)
    columns = [table[name].combine_chunks() for name in learner["feature_names"]]
    columns = [getattr(column, "indices", column).to_pylist() for column in columns]
    for tree, output in zip(model["trees"], model["tree_info"], strict=True):
        spans = zip(tree["categories_nodes"], tree["categories_segments"], tree["categories_sizes"], strict=True)
        sets = {node: tree["categories"][start : start + size] for node, start, size in spans}
        assert all(sets.values())
        for row in range(table.num_rows):
            node = 0
            while tree["left_children"][node] != -1:
                value = columns[tree["split_indices"][node]][row]
                if value is None:
                    left = tree["default_left"][node]
                elif tree["split_type"][node]:
                    left = value not in sets[node]
                else:
                    left = value < float(np.float32(tree["split_conditions"][node]))
                node = tree["left_children" if left else "right_children"][node]
            result[row, output] += tree["split_conditions"][node]
    return result


@pytest.mark.parametrize(
    ("task", "shape"), [*((task, "deep") for task in LABELS), *(("classes", shape) for shape in SHAPES[1:])]
)
def test_the_xgboost_model_predicts_the_same_from_the_feature_table(tmp_path, task, shape):
    (forest, file), data = forest_file(task, shape), write_rows(tmp_path, raw_rows(40))
    recipe = open_forest(file)[0].recipe

    exported = run(tmp_path, file, "export", "model.json")
    run(tmp_path, file, "features", "features.parquet", "--data", data)

    learner, table = json.loads((tmp_path / "model.json").read_bytes()), pq.read_table(tmp_path / "features.parquet")
    expected = naive_margins(forest, matrix_of(recipe, forest.features, read_rows(recipe, data, labelled=False)))
    assert xgboost_margins(learner["learner"], table) == pytest.approx(expected, abs=1e-5)
    assert table.column_names == learner["learner"]["feature_names"]
    assert "lepton model features --model" in exported.output
    assert (tmp_path / "features.parquet").stat().st_mode & 0o777 == 0o600


def test_only_columns_that_are_safe_to_pass_raw_keep_their_names():
    forest, file = forest_file("binary", "empty")

    features = exported_features(open_forest(file)[0].recipe, forest)

    assert [feature.name for feature in features] == [
        *(
            "dose (mg) lt5",
            'Größe "\\u00e9" (-99.9 as NaN)',
            "city (category)",
            "zip (category)",
            "constant (category)",
        ),
        *("flag", "day_month (January is 0)", "day_weekday (Monday is 0)", "day_hour_", "day_hour"),
    ]
    assert features[2].categories == ("Zug", "K%C3%B6ln_", "%E6%9D%B1%E4%BA%AC", "K%C3%B6ln", "Bern")


def test_a_changed_name_never_takes_that_of_another_column():
    forest, file = forest_file("binary", "empty", columns=[{"kind": "numeric", "name": n} for n in ("a[1]", "a(1)")])

    assert [feature.name for feature in exported_features(open_forest(file)[0].recipe, forest)] == ["a(1)_", "a(1)"]


@pytest.mark.parametrize("out", ["model.pt", "model.ubj", "model"])
def test_trees_are_not_exported_to_other_formats(tmp_path, out):
    with pytest.raises(InvalidArgument, match=r"use --out model\.json for XGBoost, or model\.onnx"):
        run(tmp_path, forest_file("binary", "empty")[1], "export", out)


def test_other_models_have_no_xgboost_export_or_feature_table(tmp_path):
    training = {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1}
    preprocessing = tree_preprocessing(tree_recipe(model={"kind": "logistic"}, training=training))
    file = write_model(write_preprocessing(preprocessing), bytes(4 * preprocessing.length))

    with pytest.raises(InvalidArgument, match="only trees can be exported"):
        run(tmp_path, file, "export", "model.json")
    with pytest.raises(LearnerError, match="Only a tree model"):
        run(tmp_path, file, "features", "features.parquet", "--data", write_rows(tmp_path, raw_rows(1)))


def test_features_are_written_only_to_another_parquet_file(tmp_path):
    file, data = forest_file("binary", "empty")[1], write_rows(tmp_path, raw_rows(5))
    (tmp_path / "link.parquet").symlink_to(data)

    with pytest.raises(InvalidArgument, match=r"must be a \.parquet file"):
        run(tmp_path, file, "features", "features.csv", "--data", data)
    with pytest.raises(InvalidArgument, match="the data file itself"):
        run(tmp_path, file, "features", "link.parquet", "--data", data)


def test_features_in_a_wrong_unit_need_the_same_consent_as_predictions(tmp_path):
    file = forest_file("binary", "empty", columns=[{"kind": "numeric", "name": "x"}])[1]
    data = write_rows(tmp_path, [{"x": 1e6 + row} for row in range(50)])

    with pytest.raises(FindingError, match="--accept out-of-range:x"):
        run(tmp_path, file, "features", "features.parquet", "--data", data)
    assert (
        "50 rows" in run(tmp_path, file, "features", "features.parquet", "--data", data, "--accept-range", "x").output
    )
