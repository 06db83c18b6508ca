"""Validating a model file on all rows of a local file."""

import json

import numpy as np
import pytest
from sklearn.metrics import brier_score_loss, r2_score, roc_auc_score

from node.analytics.reports.build import build_report
from node.analytics.reports.output import as_text
from node.api.training.validation import validate_file
from node.base.ml.ports import LearnerError
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import predict

pytestmark = pytest.mark.tier("ci")

X, NOISE = np.random.default_rng(0).normal(size=(2, 120))
COST, IS_HIGH = np.exp(X + NOISE / 2), X + NOISE > 0


def trained(folder, label):
    data = folder / "rows.csv"
    lines = [f"{x},{cost},{'high' if high else 'low'}" for x, cost, high in zip(X, COST, IS_HIGH, strict=True)]
    data.write_text("\n".join(["x,cost,grade", *lines]))
    recipe = {
        "label": label,
        "columns": [{"kind": "numeric", "name": "x"}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 5, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.2},
        "seed": 0,
    }
    return train_baseline(json.dumps(recipe).encode(), [data], 2), data


def test_the_second_of_two_classes_is_positive(tmp_path):
    model, data = trained(tmp_path, {"kind": "categorical", "name": "grade", "categories": ["low", "high"]})

    report = build_report(*validate_file(tmp_path, model, data))

    scores = [each["high"] for each in predict(model, data)]
    assert report.json["auc"] == pytest.approx(roc_auc_score(IS_HIGH, scores), abs=report.json["auc_error_max"] + 1e-12)
    assert report.json["brier"] == pytest.approx(brier_score_loss(IS_HIGH, scores), rel=1e-6)
    assert "Outcome: grade = high" in as_text(report)


def test_a_transformed_label_is_scored_in_its_own_units(tmp_path):
    model, data = trained(tmp_path, {"kind": "numeric", "name": "cost", "transform": "signed_log"})

    result, _ = validate_file(tmp_path, model, data)

    assert (result["rows"], result["r_squared"]) == (120, pytest.approx(r2_score(COST, predict(model, data)), rel=1e-5))


def test_more_than_two_classes_are_rejected(tmp_path):
    model, data = trained(tmp_path, {"kind": "categorical", "name": "grade", "categories": ["low", "mid", "high"]})

    with pytest.raises(LearnerError, match=r"has 3 classes.*lepton model evaluate"):
        validate_file(tmp_path, model, data)
