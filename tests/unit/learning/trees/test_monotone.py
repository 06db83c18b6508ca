"""Monotone constraints. tests/external/oracles compares them with XGBoost's."""

from dataclasses import replace

import numpy as np
import onnxruntime
import pytest
from typer.testing import CliRunner

from node.base.ml.ports import LearnerError
from node.cli.main import lepton
from node.learning.backends import export_model
from node.learning.spec.families import Feature
from node.learning.spec.forest_codec import encode_forest, forest_of
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.trees.prediction import margins
from tests.tools.forests import random_model_file, tree_recipe
from tests.tools.growth import WAVY_CONSTRAINTS, mixed_problem, problem_of, steps_of, wavy_problem

pytestmark = pytest.mark.tier("ci")

SETTINGS = {"n_estimators": 12, "max_depth": 5, "learning_rate": 0.5, "min_child_weight": 1.0}


@pytest.mark.parametrize("task", ["binary", "regression"])
@pytest.mark.parametrize(
    "change", [{}, {"pipeline": False}, {"learning_rate": 1.0, "reg_lambda": 0.0}, {"reg_alpha": 2.0}], ids=str
)
def test_a_sweep_of_each_constrained_column_is_monotone(task, change):
    problem = wavy_problem(task, monotone_constraints=WAVY_CONSTRAINTS, **SETTINGS | change)

    forest = problem.train()

    for at, direction in enumerate(WAVY_CONSTRAINTS.values()):
        steps = direction * steps_of(lambda matrix: margins(forest, matrix), problem.matrix(forest), at)
        assert steps.min() == 0 < steps.max()
    assert forest_of(problem.preprocessing, encode_forest(forest)).training_loss[-1] < 0.9 * forest.training_loss[0]


def test_the_same_sweep_is_not_monotone_without_constraints():
    problem = wavy_problem("binary", **SETTINGS)

    forest = problem.train()

    for at, direction in enumerate(WAVY_CONSTRAINTS.values()):
        assert (direction * steps_of(lambda matrix: margins(forest, matrix), problem.matrix(forest), at)).min() < 0


def test_the_onnx_export_is_monotone():
    problem = wavy_problem("regression", categorical=False, monotone_constraints=WAVY_CONSTRAINTS, **SETTINGS)
    forest = problem.train()
    file = write_model(write_preprocessing(problem.preprocessing), encode_forest(forest))
    session = onnxruntime.InferenceSession(export_model(Feature.ONNX, file), providers=["CPUExecutionProvider"])

    def predict(matrix):
        columns = zip(forest.features, matrix.astype(np.float64).T, strict=True)
        return session.run(None, {feature.column: values[:, None] for feature, values in columns})[0]

    matrix = problem.matrix(forest)
    np.testing.assert_allclose(predict(matrix), margins(forest, matrix), atol=1e-5)
    for at, direction in enumerate(WAVY_CONSTRAINTS.values()):
        assert (direction * steps_of(predict, matrix, at)).min() == 0


@pytest.mark.parametrize("direction", [1, -1])
@pytest.mark.parametrize("label", [10, -10])
def test_missing_values_may_predict_more_or_less_than_any_value(direction, label):
    values = np.where(np.arange(200) % 2, np.arange(200.0), np.nan)
    settings = {"n_estimators": 1, "learning_rate": 1.0, "reg_lambda": 0.0, "monotone_constraints": {"x": direction}}

    forest = problem_of("regression", {"x": values}, label * np.isnan(values), **settings).train()

    assert margins(forest, np.array([[np.nan], [-1e30], [7], [1e30]], np.float32))[:, 0].tolist() == [label, 0, 0, 0]


def test_the_forest_does_not_depend_on_who_has_which_row():
    problem = wavy_problem("binary", monotone_constraints=WAVY_CONSTRAINTS)

    forests = problem.train(), problem.train(np.arange(problem.rows.count) % 3)

    assert encode_forest(forests[0]) == encode_forest(forests[1])


def test_a_constraint_of_zero_changes_no_tree():
    forests = (mixed_problem("multi", monotone_constraints=given).train() for given in ({}, {"a": 0, "g": 0}))

    assert len(set(map(encode_forest, forests))) == 1


def test_a_constraint_that_never_applies_keeps_the_l1_penalty():
    rows = wavy_problem("regression").rows
    columns, settings = {**rows.numeric, "constant": np.ones(rows.count)}, SETTINGS | {"reg_alpha": 8.0}
    free, constrained = (
        problem_of("regression", columns, rows.labels, monotone_constraints=given, **settings)
        for given in ({}, {"constant": 1})
    )

    np.testing.assert_allclose(constrained.margins(constrained.train()), free.margins(free.train()))


def test_a_continued_model_stays_monotone():
    problem = wavy_problem("binary", monotone_constraints=WAVY_CONSTRAINTS)

    forest = problem.train(start=problem.train())

    assert forest_of(problem.preprocessing, encode_forest(forest)).inherited == 4


def test_a_model_that_breaks_its_constraints_is_rejected():
    problem = wavy_problem("binary", monotone_constraints=WAVY_CONSTRAINTS, **SETTINGS)
    forest = problem.train()
    trees = (*forest.trees, *wavy_problem("binary", **SETTINGS).train().trees)

    with pytest.raises(LearnerError, match="breaks its monotone constraints"):
        forest_of(problem.preprocessing, encode_forest(replace(forest, trees=trees)))


@pytest.mark.parametrize(
    ("task", "subject"),
    [
        ("binary", "the probability that y is 1"),
        ("two_classes", "the probability that y is yes"),
        ("regression", "the predicted y"),
    ],
)
def test_model_show_says_what_the_constraints_guarantee(tmp_path, task, subject):
    recipe = tree_recipe(task, model={"kind": "trees", "monotone_constraints": {"x": 1, "z": -1, "flag": 1, "day": 0}})
    (path := tmp_path / "model.safetensors").write_bytes(random_model_file(recipe=recipe, rounds=0))

    result = CliRunner().invoke(lepton, ["--dir", str(tmp_path), "model", "show", "--model", str(path)])

    text = " ".join(result.output.replace("│", " ").split())
    assert f"monotone constraints {subject} never falls with higher flag, x {subject} never rises with higher z" in text
