"""Labels of classes and of numbers: as good as a known library on all rows, and careful with classes of few rows."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from sklearn.datasets import load_diabetes, load_wine
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.preprocessing import StandardScaler

from node.base.ml.ports import LearnerError
from node.learning.data.features import rows_to_train_on
from node.learning.data.table import read_rows
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import columns_of, judge, predict
from node.learning.metrics.formulas import evaluate_classes, evaluate_numbers
from node.learning.spec.job import JobSpec
from node.learning.worker.process import Worker

pytestmark = pytest.mark.tier("ci")

CULTIVARS = ("barolo", "grignolino", "barbera")
WINES = {"kind": "categorical", "name": "cultivar", "categories": CULTIVARS}
TRAINING = {"epochs": 20, "batch_rows": 16, "optimiser": "adam", "learning_rate": 0.02}


def recipe(label: Any, names: list[str], **training: Any) -> bytes:
    return json.dumps(
        {
            "label": label,
            "columns": [{"kind": "numeric", "name": name} for name in names],
            "model": {"kind": "logistic"},
            "training": {**TRAINING, **training},
            "seed": 0,
        }
    ).encode()


def write(path: Path, names: list[str], rows: np.ndarray[Any, Any], label: str, labels: list[Any]) -> Path:
    lines = [",".join([*map(str, row), str(own)]) for row, own in zip(rows.tolist(), labels, strict=True)]
    path.write_text("\n".join([",".join([*names, label]), *lines]) + "\n")
    return path


def test_classes_are_learnt_as_by_a_known_library(tmp_path):
    wines = load_wine()
    names = [name.replace("/", " ") for name in wines.feature_names]
    held = np.arange(len(wines.target)) % 4 == 0
    cultivars = [CULTIVARS[place] for place in wines.target]
    for name, rows in (("train", ~held), ("held", held)):
        labels = [own for own, chosen in zip(cultivars, rows, strict=True) if chosen]
        write(tmp_path / f"{name}.csv", names, wines.data[rows], "cultivar", labels)
    scaler = StandardScaler().fit(wines.data[~held])
    known = LogisticRegression().fit(scaler.transform(wines.data[~held]), wines.target[~held])

    model = train_baseline(recipe(WINES, names), [tmp_path / "train.csv"], 3)

    found = judge(model, [tmp_path / "held.csv"])
    assert found.accuracy is not None
    assert found.accuracy >= known.score(scaler.transform(wines.data[held]), wines.target[held]) - 0.03
    answers = predict(model, tmp_path / "held.csv")
    assert all(set(answer) == set(CULTIVARS) and sum(answer.values()) == pytest.approx(1) for answer in answers)
    assert list(columns_of(answers, model)) == [
        "cultivar_predicted",
        "cultivar_probability",
        *(f"cultivar_probability_{name}" for name in CULTIVARS),
    ]


def test_numbers_are_learnt_as_by_a_known_library(tmp_path):
    found = load_diabetes()
    held = np.arange(len(found.target)) % 4 == 0
    for name, rows in (("train", ~held), ("held", held)):
        labels = found.target[rows].tolist()
        write(tmp_path / f"{name}.csv", found.feature_names, found.data[rows], "progression", labels)
    known = LinearRegression().fit(found.data[~held], found.target[~held])
    label = {"kind": "numeric", "name": "progression"}

    model = train_baseline(recipe(label, found.feature_names), [tmp_path / "train.csv"], 3)

    figures = judge(model, [tmp_path / "held.csv"])
    assert figures.r_squared is not None
    assert figures.r_squared >= known.score(found.data[held], found.target[held]) - 0.03
    answers = predict(model, tmp_path / "held.csv")
    assert np.mean(answers) == pytest.approx(found.target[held].mean(), rel=0.1)
    assert list(columns_of(answers, model)) == ["progression_predicted"]


@pytest.mark.parametrize(
    ("labels", "words"),
    [(["", ""], "has no labelled rows"), (["barolo", "merlot"], "row 2: the label must be one of barolo")],
)
def test_a_row_needs_a_label_that_the_job_names(tmp_path, labels, words):
    path = write(tmp_path / "rows.csv", ["acid"], np.ones((2, 1)), "cultivar", labels)

    with pytest.raises(LearnerError, match=words):
        read_rows(JobSpec.parse(recipe(WINES, ["acid"])).recipe, path, labelled=True)


def test_a_class_of_few_rows_is_not_trained_on_and_its_owner_hears_of_it(tmp_path):
    path = write(tmp_path / "rows.csv", ["acid"], np.ones((9, 1)), "cultivar", ["barolo"] * 6 + ["barbera"] * 3)
    answers: list[dict[str, Any]] = []

    Worker(lambda header, _: answers.append(header)).serve(
        {"do": "statistics", "data": str(path)}, [recipe(WINES, ["acid"])]
    )

    declared = JobSpec.parse(recipe(WINES, ["acid"])).recipe
    labels = read_rows(declared, path, labelled=True).labels
    assert labels is not None
    assert rows_to_train_on(declared, labels).tolist() == [True] * 6 + [False] * 3
    assert "excluded label barbera from training; it has fewer than 5 rows" in answers[0]["notes"][0]
    assert "unless another participant has rows with label grignolino or barbera" in answers[0]["notes"][1]


@pytest.mark.parametrize(
    ("label", "training", "words"),
    [
        ({**WINES, "categories": ["barolo"]}, {}, "at least 2 classes"),
        (WINES, {"positive_weight": 2.0}, "positive_weight requires a 0/1 label"),
        ({"kind": "numeric", "name": "acid"}, {}, "the label acid cannot also be an input"),
    ],
)
def test_labels_that_make_no_sense_are_refused(label, training, words):
    with pytest.raises(LearnerError, match=words):
        JobSpec.parse(recipe(label, ["acid"], **training))


def test_figures_by_hand():
    likely = np.array([[0.8, 0.1, 0.1], [0.2, 0.7, 0.1], [0.5, 0.4, 0.1]])

    classes = evaluate_classes(np.array([0.0, 1.0, 1.0]), likely)
    numbers = evaluate_numbers(np.array([1.0, 2.0, 3.0]), np.array([1.0, 2.0, 2.0]))

    # The third class has no row, so the mean is that of two areas.
    assert (classes.auc, classes.accuracy) == (1.0, pytest.approx(2 / 3))
    assert (numbers.r_squared, numbers.mean_error) == (0.5, pytest.approx(1 / 3))


@pytest.mark.tier("release")
@pytest.mark.parametrize("how", ["class_weights", "weight"])
@pytest.mark.cpu_only  # thousands of steps, which the simulation slows down
def test_a_row_counts_as_much_as_its_weight_says(tmp_path, how):
    """The same input has either class as often, so that the weights alone decide."""
    rows = tmp_path / "rows.csv"
    rows.write_text("x,sure,kind\n" + "1,1,a\n1,4,b\n0,1,a\n0,4,b\n" * 30)
    kinds = {"kind": "categorical", "name": "kind", "categories": ["a", "b"]}
    declared = json.loads(recipe(kinds, ["x"], **({"class_weights": {"b": 4}} if how == "class_weights" else {})))
    weighted = {**declared, "weight": "sure"} if how == "weight" else declared

    answers = predict(train_baseline(json.dumps(weighted).encode(), [rows], 30), rows)

    assert {round(answer["b"], 2) for answer in answers} == {0.8}


def test_weights_that_mean_nothing_are_refused(tmp_path):
    rows = tmp_path / "rows.csv"
    rows.write_text("x,sure,y\n" + "1,1,0\n2,-1,1\n" * 30)
    declared = {**json.loads(recipe("y", ["x"])), "weight": "sure"}

    with pytest.raises(LearnerError, match="Column sure, row 2: the sample weight is negative"):
        train_baseline(json.dumps(declared).encode(), [rows], 1)
    with pytest.raises(LearnerError, match="sure cannot also be an input"):
        JobSpec.parse(json.dumps({**declared, "columns": [{"kind": "numeric", "name": "sure"}]}).encode())
    with pytest.raises(LearnerError, match="class_weights lists b, which is not a class"):
        JobSpec.parse(recipe("y", ["x"], class_weights={"b": 2}))
