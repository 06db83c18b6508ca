"""The pooled performance of a model, against scikit-learn and pROC (see survival_reference.R)."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Literal

import numpy as np
import pytest
from scipy.special import expit
from scipy.stats import rankdata
from sklearn.metrics import brier_score_loss, mean_absolute_error, mean_squared_error, r2_score, roc_auc_score

from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.queries.local import run_locally
from node.analytics.queries.survival import Floats
from node.analytics.queries.validate import frame_of
from node.analytics.reports.build import build_report
from node.analytics.reports.output import as_text, render
from node.analytics.reports.report import Report
from node.analytics.spec.plan import CategoricalColumn, Cohort, Plan
from node.analytics.spec.query import Analysis
from node.analytics.spec.validation import Validate

R = json.loads(Path(__file__).with_name("survival_reference.json").read_text())
PLAN = Plan(columns={"sex": CategoricalColumn(levels=("F", "M"))}, cohorts={"all": Cohort()})
INDEX = np.arange(240)
SCORES = expit((INDEX * 37 % 101 - 60) / 20)
LABELS = (INDEX * 53 % 97 / 97 < SCORES).astype(float)


def validate(
    labels: Floats, predictions: Floats, sites: int = 3, task: Literal["binary", "regression"] = "binary"
) -> Report:
    parts = np.array_split(np.arange(len(labels)), sites)
    frames = [frame_of(labels[part].astype(float).tobytes(), predictions[part].tobytes()) for part in parts]
    query = Validate(job="3f9a" * 16, task=task, outcome="y")
    analysis = Analysis(PLAN, query, tuple(f"m{site}" for site in range(sites)))
    return build_report(run_locally(analysis, frames), analysis)


def delong_error(labels: Floats, scores: Floats) -> float:
    ranks, classes = rankdata(scores), (labels == 0, labels == 1)
    return float(np.sqrt(sum(((ranks[c] - rankdata(scores[c])) / (~c).sum()).var(ddof=1) / c.sum() for c in classes)))


@pytest.mark.parametrize("sites", [1, 3])
def test_auc_and_its_interval_match_proc(sites: int) -> None:
    report = validate(LABELS, SCORES, sites)

    result = report.json
    assert result["auc"] == pytest.approx(R["auc"][1], abs=1e-11)
    assert [result["auc_ci_low"], result["auc_ci_high"]] == pytest.approx(R["auc"][::2], abs=5e-4)
    assert result["brier"] == pytest.approx(brier_score_loss(LABELS, SCORES))
    assert sum(each["predicted"] * each["rows"] for each in result["calibration"]) == pytest.approx(SCORES.sum())
    assert "Precision of the AUC" in as_text(report)
    assert render(report, "svg")


@pytest.mark.tier("ci")
@pytest.mark.parametrize(
    ("intercept", "score"),
    [(-7, expit), (-1, lambda z: expit(z * 1e-5)), (0, lambda z: expit(20 * z - 200)), (0, lambda z: expit(-z))],
    ids=["rare", "barely trained", "extreme", "inverted"],
)
def test_concentrated_scores_keep_their_auc(intercept: float, score: Callable[[Floats], Floats]) -> None:
    random = np.random.default_rng(0)
    logits = intercept + 2 * random.normal(size=6000)
    labels, scores = (random.random(6000) < expit(logits)).astype(float), score(logits)

    result = validate(labels, scores).json

    assert abs(result["auc"] - roc_auc_score(labels, scores)) <= result["auc_error_max"] < 1e-3
    assert result["auc_std_error"] == pytest.approx(delong_error(labels, scores), rel=0.02)


@pytest.mark.parametrize(("scores", "auc"), [(np.full(240, 0.3), 0.5), (LABELS, 1.0), (1 - LABELS, 0.0)])
def test_constant_and_saturated_scores(scores: Floats, auc: float) -> None:
    result = validate(LABELS, scores).json

    assert [result["auc_ci_low"], result["auc"], result["auc_ci_high"]] == pytest.approx([auc] * 3, abs=1e-6)


def test_calibration_bins_obey_the_cell_rule() -> None:
    bins = validate(LABELS, SCORES).json["calibration"]

    cells = {count for each in bins for count in (each["positives"], each["rows"] - each["positives"])}
    assert len(bins) > 3
    assert not cells & {1, 2, 3, 4}
    assert sum(each["positives"] for each in bins) == LABELS.sum()


def test_one_of_two_sites_cannot_subtract_its_rows_to_find_a_small_cell() -> None:
    bins = validate(LABELS, SCORES, sites=2).json["calibration"]

    for rows in np.split(np.argsort(SCORES), np.cumsum([each["rows"] for each in bins])[:-1]):
        assert not set(np.bincount(2 * (rows // 120) + LABELS[rows].astype(int))) & {1, 2, 3, 4}


def test_a_model_that_singles_out_one_row_is_blocked() -> None:
    # With one rare category as its only input, the AUC would be above 0.5 exactly if that patient is positive.
    with pytest.raises(Blocked, match="single out fewer than 5 rows"):
        validate(LABELS, np.where(INDEX == 7, 0.500001, 0.5))


@pytest.mark.parametrize(("sites", "positives"), [(3, INDEX < 4), (2, INDEX < 124)])
def test_a_small_class_is_blocked(sites: int, positives: Floats) -> None:
    with pytest.raises(Blocked, match="lepton model evaluate") as blocked:
        validate(positives, SCORES, sites)

    assert blocked.value.rule is Rule.CELL_SIZE


def test_a_site_with_few_held_out_rows_vetoes() -> None:
    with pytest.raises(Blocked, match="held out fewer than 5 rows"):
        validate(LABELS[:14], SCORES[:14])


def test_one_class_has_no_auc() -> None:
    with pytest.raises(AnalyticsError, match="one class"):
        validate(np.zeros(240), SCORES)


def test_regression_matches_scikit_learn() -> None:
    labels = 1e9 + 10 * SCORES + INDEX % 7
    predictions = 1e9 + 11 * SCORES

    report = validate(labels, predictions, task="regression")

    assert report.json["r_squared"] == pytest.approx(r2_score(labels, predictions))
    assert report.json["mean_absolute_error"] == pytest.approx(mean_absolute_error(labels, predictions))
    assert report.json["root_mean_squared_error"] ** 2 == pytest.approx(mean_squared_error(labels, predictions))
    assert report.json["bias"] == pytest.approx((predictions - labels).mean())
    assert "Mean absolute error" in as_text(report)


def test_a_constant_label_has_no_r_squared() -> None:
    assert validate(np.full(240, 0.1), SCORES, task="regression").json["r_squared"] is None


@pytest.mark.parametrize(("outlier", "rule"), [(1e6, Rule.WEIGHTS), (np.inf, Rule.DOMAIN), (np.nan, Rule.DOMAIN)])
def test_a_prediction_that_dominates_the_errors_is_blocked(outlier: float, rule: Rule) -> None:
    with pytest.raises(Blocked) as blocked:
        validate(SCORES, np.where(INDEX == 7, outlier, 0.5), task="regression")

    assert blocked.value.rule is rule
