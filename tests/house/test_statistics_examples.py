"""Builds the statistics examples in `docs/internals/extending.md`, and compares them with other implementations."""

import json
import shlex

import numpy as np
import pytest
from scipy import stats
from sklearn.linear_model import GammaRegressor
from sklearn.metrics import mean_gamma_deviance

from tests.house.test_example import ROOT, build, run_in
from tests.tools.trial_rows import HEADER, trial_rows, write_trial

pytestmark = pytest.mark.slow

SITES = {"m1": trial_rows(1, 200), "m2": trial_rows(2, 150)}
POOLED = [row for rows in SITES.values() for row in rows]
USE = f"""
import asyncio, json, sys
sys.path.append({str(ROOT)!r})
from tests.tools.example_study import use

print(json.dumps(asyncio.run(use(*json.loads(sys.argv[1])))))
"""


def column(name):
    """The pooled values that are not missing."""
    values = [row[HEADER.index(name)] for row in POOLED]
    return np.array([value for value in values if value != ""])


def use(root, command, **arguments):
    for name, rows in (SITES | {"pooled": POOLED}).items():
        write_trial(root / f"{name}.csv", rows)
    return json.loads(run_in(root, USE, json.dumps([shlex.split(command), arguments])))


def test_a_glm_family_takes_two_files_and_works_from_the_command_line_and_over_http(tmp_path):
    touched = build(tmp_path, "Adding a GLM family", {})
    command = "glm 'days ~ age + arm' --family gamma"
    days = column("days")
    design = np.column_stack([np.ones(len(days)), column("age"), column("arm") == "drug"])
    fit = GammaRegressor(alpha=0, fit_intercept=False, solver="newton-cholesky", tol=1e-12).fit(design, days)
    means = fit.predict(design)
    residual_df = len(days) - len(fit.coef_)
    # As in R's summary.glm. With the log link, all working weights are 1.
    dispersion = np.square(days / means - 1).sum() / residual_df
    std_errors = np.sqrt(dispersion * np.linalg.inv(design.T @ design).diagonal())
    p_values = 2 * stats.t.sf(np.abs(fit.coef_ / std_errors), residual_df)

    seen = use(tmp_path, command, formula="days ~ age + arm", family="gamma")

    assert len(touched) == 2
    for result in seen["results"]:
        assert [term["estimate"] for term in result["terms"]] == pytest.approx(fit.coef_, rel=1e-5)
        assert [term["std_error"] for term in result["terms"]] == pytest.approx(std_errors, rel=1e-5)
        assert [term["p"] for term in result["terms"]] == pytest.approx(p_values, rel=1e-4)
        assert result["deviance"] == pytest.approx(len(days) * mean_gamma_deviance(days, means))
    assert "Gamma regression" in seen["text"]
    assert "Mean ratio" in seen["text"]
    assert command in seen["audit"]
    assert "--family gamma needs an exact study" in seen["refusals"]["guarded"]
    assert "A private study cannot use --family gamma" in seen["refusals"]["private"]


def test_a_kind_of_query_takes_six_files_and_works_from_the_command_line_and_over_http(tmp_path):
    touched = build(tmp_path, "Adding a kind of query", {})
    command = "ttest cholesterol --mu 220.5"
    values = column("cholesterol")
    expected = stats.ttest_1samp(values, 220.5)

    seen = use(tmp_path, command, column="cholesterol", mu=220.5)

    assert len(touched) <= 6
    for result in seen["results"]:
        assert (result["rows"], result["excluded"]) == (len(values), len(POOLED) - len(values))
        assert result["mean"] == pytest.approx(values.mean(), rel=1e-9)
        assert (result["t"], result["p"]) == pytest.approx((expected.statistic, expected.pvalue), rel=1e-9)
    assert "t-test against a mean of 220.5" in seen["text"]
    assert command in seen["audit"]
    assert seen["unassigned"] == 403
    assert "A t-test needs an exact study" in seen["refusals"]["guarded"]
    assert "A private study cannot run `ttest`" in seen["refusals"]["private"]
