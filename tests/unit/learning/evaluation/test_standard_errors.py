"""Closed-form standard errors, against DeLong's definition and the derivatives of weighted metrics."""

import json

import numpy as np
import pytest
from sklearn import metrics

from node.learning.metrics.concordance import concordance_influence
from node.learning.metrics.influence import classification_terms, error_terms
from node.learning.metrics.labelled import LabelledOutputs
from node.learning.spec.job import JobSpec
from tests.tools.tree_jobs import COLUMNS, LABELS

pytestmark = pytest.mark.tier("ci")

ROWS = 60
GROUPS = np.arange(ROWS) // 2


def derivatives(metric, groups=GROUPS):
    """The numerical derivative of a weighted metric by each group's weight."""
    steps = [1e-5 * (groups == group) for group in np.unique(groups)]
    return np.array([(metric(1 + step) - metric(1 - step)) / 2e-5 for step in steps])


def assert_terms(terms, metric):
    np.testing.assert_allclose(terms, derivatives(metric) * (30 / 29) ** 0.5, atol=1e-7)


def classified(classes):
    """Labels, and probabilities with ties."""
    rng = np.random.default_rng(0)
    labels = rng.integers(classes, size=ROWS)
    odds = rng.integers(1, 5, (ROWS, classes)) + 1.5 * np.eye(classes)[labels]
    return labels.astype(float), odds / odds.sum(1, keepdims=True)


def test_the_error_of_the_auc_is_delongs():
    labels, probabilities = classified(2)
    scores = probabilities[:, 1]
    wins = (1 + np.sign(scores[labels == 1, None] - scores[labels == 0])) / 2

    terms = classification_terms(labels, scores, np.arange(ROWS))["auc"]

    variance = wins.mean(1).var(ddof=1) / wins.shape[0] + wins.mean(0).var(ddof=1) / wins.shape[1]
    assert np.square(terms).sum() == pytest.approx(variance)


def test_one_positive_row_gives_the_auc_no_error():
    terms = classification_terms(np.eye(ROWS)[0], np.linspace(0, 1, ROWS), np.arange(ROWS))

    assert np.isnan(terms["auc"]).all()


@pytest.mark.tier("release")
@pytest.mark.parametrize(("classes", "is_named"), [(2, False), (2, True), (3, True)])
def test_classification_terms_are_derivatives_of_scikit_learns_metrics(classes, is_named):
    labels, table = classified(classes)
    predicted, hot = table.argmax(1), np.eye(classes)[labels.astype(int)]
    positive = (labels, table[:, 1]) if classes == 2 else (hot, table)
    outcomes, confidence = (predicted == labels, table.max(1)) if is_named else positive
    in_bin = np.eye(10)[(confidence * 10).astype(int)]
    average = "macro" if is_named else "binary"

    terms = classification_terms(labels, table if is_named else table[:, 1], GROUPS)

    assert_terms(terms["accuracy"], lambda w: metrics.accuracy_score(labels, predicted, sample_weight=w))
    assert_terms(terms["f1"], lambda w: metrics.f1_score(labels, predicted, average=average, sample_weight=w))
    assert_terms(terms["log_loss"], lambda w: metrics.log_loss(labels, table, sample_weight=w))
    assert_terms(terms["average_precision"], lambda w: metrics.average_precision_score(*positive, sample_weight=w))
    assert_terms(terms["calibration_error"], lambda w: np.abs(w * (outcomes - confidence) @ in_bin).sum() / w.sum())
    # The AUC's correction for few groups is made in each class.
    expected = derivatives(lambda w: metrics.roc_auc_score(*positive, sample_weight=w))
    assert np.linalg.norm(terms["auc"]) == pytest.approx(np.linalg.norm(expected), rel=0.05)


def test_regression_terms_are_derivatives_of_scikit_learns_metrics():
    training = {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1}
    job = {"label": LABELS["regression"], "columns": COLUMNS, "seed": 0, "model": {"kind": "logistic"}}
    recipe = JobSpec.parse(json.dumps(job | {"training": training}).encode()).recipe
    labels, noise = np.random.default_rng(0).normal(size=(2, ROWS))
    pair = labels, labels + noise / 2

    terms = error_terms(recipe, LabelledOutputs(*pair), GROUPS)

    assert_terms(terms["r_squared"], lambda w: metrics.r2_score(*pair, sample_weight=w))
    assert_terms(terms["mean_error"], lambda w: metrics.mean_absolute_error(*pair, sample_weight=w))
    assert_terms(terms["rmse"], lambda w: metrics.root_mean_squared_error(*pair, sample_weight=w))


def test_the_influence_on_the_c_index_is_the_derivative_over_all_pairs():
    rng = np.random.default_rng(0)
    (times, risks), events = rng.integers(1, 12, (2, ROWS)).astype(float), rng.random(ROWS) < 0.6
    comparable = events[:, None] & ((times[:, None] < times) | ((times[:, None] == times) & ~events))
    concordant = comparable * (1 + np.sign(risks[:, None] - risks)) / 2

    expected = derivatives(lambda w: (w @ concordant @ w) / (w @ comparable @ w), np.arange(ROWS))

    np.testing.assert_allclose(concordance_influence(times, events, risks), expected, atol=1e-7)
