"""Average precision and RMSE of networks, against scikit-learn. test_tree_models.py has those of trees."""

import json

import numpy as np
import pytest
from sklearn import metrics

from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import predict
from node.learning.evaluation.scoring import report_on
from node.learning.metrics.formulas import average_precision
from tests.tools.tree_jobs import COLUMNS, HEADER, LABELS, tree_rows

TRAINING = {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1}


@pytest.mark.parametrize(
    ("label", "column", "name", "oracle"),
    [
        (LABELS["binary"], 3, "average_precision", metrics.average_precision_score),
        (LABELS["regression"], 4, "rmse", metrics.root_mean_squared_error),
        (LABELS["regression"] | {"transform": "signed_log"}, 4, "rmse", metrics.root_mean_squared_error),
    ],
)
def test_a_networks_metric_is_in_the_labels_units(tmp_path, label, column, name, oracle):
    (data := tmp_path / "rows.csv").write_text(HEADER + tree_rows(0))
    recipe = {"label": label, "columns": COLUMNS, "seed": 0, "model": {"kind": "logistic"}, "training": TRAINING}
    model = train_baseline(json.dumps(recipe).encode(), [data], 2)

    estimate = report_on(model, data).metrics[name]

    labels = np.loadtxt(data, delimiter=",", skiprows=1, usecols=column)
    assert estimate.value == pytest.approx(oracle(labels, predict(model, data)))
    assert estimate.standard_error > 0
    data.write_text(HEADER + "".join(sorted(tree_rows(0).splitlines(keepends=True))))
    assert report_on(model, data).metrics[name].standard_error == pytest.approx(estimate.standard_error, rel=1e-4)


@pytest.mark.parametrize("labels", [[], [0, 0], [1, 1]])
def test_average_precision_needs_both_classes(labels):
    assert average_precision(np.array(labels, float), np.full(len(labels), 0.5)) is None
