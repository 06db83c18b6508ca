"""Builds the statistics examples in `docs/internals/extending.md`, and compares them with other implementations."""

import json
import re
import shlex

import numpy as np
import pytest
from scipy import optimize, stats
from sklearn.metrics import mean_tweedie_deviance

from tests.house.test_example import PAGE, ROOT, build, run_in
from tests.tools.trial_rows import HEADER, trial_rows, write_trial

pytestmark = pytest.mark.tier("ci")

SITES = {"m1": trial_rows(1, 200), "m2": trial_rows(2, 150)}
POOLED = [row for rows in SITES.values() for row in rows]
USE = f"""
import asyncio, json, sys
sys.path.append({str(ROOT)!r})
from tests.tools.example_study import use

print(json.dumps(asyncio.run(use(*json.loads(sys.argv[1])))))
"""
REQUIRE_TWO_SITES = f"""
import sys
sys.path.append({str(ROOT)!r})
from dataclasses import replace
import pytest
from node.analytics.errors import Blocked
from node.analytics.queries.local import run_locally
from node.analytics.spec.bartlett import Bartlett
from node.analytics.spec.query import Safeguards
from tests.unit.analytics.queries.regression.tables import Study, patients

def run(by):
    columns = patients()
    study = Study(columns | dict(ward=columns["site"]), disclosure="exact")
    analysis = study.analysis(Bartlett(column="age", by=by))
    run_locally(replace(analysis, safeguards=Safeguards(sites_min=2)), study.frames)

run("arm")
with pytest.raises(Blocked) as blocked:
    run("ward")
print(blocked.value)
"""
RECORD = f"""
import runpy, sys
sys.path.append({str(ROOT)!r})
runpy.run_module("tests.tools.result_pages", run_name="__main__")
print("recorded")
"""


def column(name):
    """The pooled values that are not missing."""
    values = [row[HEADER.index(name)] for row in POOLED]
    return np.array([value for value in values if value != ""])


def use(root, command, sites=SITES, **arguments):
    pooled = [row for rows in sites.values() for row in rows]
    for name, rows in (sites | {"pooled": pooled}).items():
        write_trial(root / f"{name}.csv", rows)
    return json.loads(run_in(root, USE, json.dumps([shlex.split(command), arguments])))


@pytest.mark.tier("release")
def test_a_glm_family_takes_two_files_and_works_from_the_command_line_and_over_http(tmp_path):
    touched = build(tmp_path, "Adding a GLM family", {})
    command = "glm 'days ~ age + arm' --family wald"
    days = column("days")
    design = np.column_stack([np.ones(len(days)), column("age"), column("arm") == "drug"])

    def deviance_residuals(coefficients):
        return (days / np.exp(design @ coefficients) - 1) / np.sqrt(days)

    start = [np.log(days.mean()), 0, 0]
    estimates = optimize.least_squares(deviance_residuals, start, "3-point", ftol=1e-15, xtol=1e-15, gtol=1e-15).x
    means = np.exp(design @ estimates)
    residual_df = len(days) - len(estimates)
    # As in R's summary.glm. With the log link, the working weights are 1 / mean.
    dispersion = (np.square(days / means - 1) / means).sum() / residual_df
    std_errors = np.sqrt(dispersion * np.linalg.inv(design.T / means @ design).diagonal())
    p_values = 2 * stats.t.sf(np.abs(estimates / std_errors), residual_df)

    seen = use(tmp_path, command, formula="days ~ age + arm", family="wald")

    assert len(touched) == 2
    for result in seen["results"]:
        assert [term["estimate"] for term in result["terms"]] == pytest.approx(estimates, rel=1e-4)
        assert [term["std_error"] for term in result["terms"]] == pytest.approx(std_errors, rel=1e-5)
        assert [term["p"] for term in result["terms"]] == pytest.approx(p_values, rel=1e-4)
        assert result["deviance"] == pytest.approx(len(days) * mean_tweedie_deviance(days, means, power=3))
    assert "Inverse Gaussian regression" in seen["text"]
    assert "Mean ratio" in seen["text"]
    assert command in seen["audit"]
    assert "--family wald needs an exact study" in seen["refusals"]["guarded"]
    assert "A private study cannot use --family wald" in seen["refusals"]["private"]


@pytest.mark.tier("release")
def test_a_kind_of_query_takes_six_files_and_hides_small_groups_in_every_client(tmp_path):
    touched = build(tmp_path, "Adding a kind of query", {})
    command = "bartlett cholesterol --by arm"
    # Only three rows of this arm have a value.
    rare = [(50, "F", "rare", value, 0, 100, 0) for value in (180, 210, 290, *[""] * 9)]
    groups = {arm: [] for arm in ("control", "drug", "rare")}
    for _, _, arm, cholesterol, *_ in POOLED + rare:
        if cholesterol != "":
            groups[arm].append(float(cholesterol))
    used = sum(map(len, groups.values()))
    shown = [
        {"name": arm, "rows": len(values), "variance": pytest.approx(np.var(values, ddof=1), rel=1e-9)}
        for arm, values in groups.items()
    ]
    hidden = [{"name": arm, "rows": None, "variance": None} for arm in ("drug", "rare")]
    expected = stats.bartlett(*groups.values())

    seen = use(tmp_path, command, SITES | {"m1": SITES["m1"] + rare}, column="cholesterol", by="arm")

    assert len(touched) <= 6
    for result in seen["results"]:
        assert (result["rows"], result["excluded"]) == (used, len(POOLED + rare) - used)
        assert (result["statistic"], result["p"]) == pytest.approx((expected.statistic, expected.pvalue), rel=1e-9)
    on_file, in_study, over_http = (result["groups"] for result in seen["results"])
    assert on_file == shown
    assert in_study == [shown[0], *hidden]
    assert over_http == [shown[0], *hidden]
    assert re.search(rf"control +{len(groups['control'])} ", seen["text"])
    assert re.search(r"rare +\* +\*", seen["text"])
    assert "* Hidden, because it is below 5" in (tmp_path / "result.html").read_text()
    assert command in seen["audit"]
    assert seen["unassigned"] == 403
    assert "Bartlett's test needs an exact study" in seen["refusals"]["guarded"]
    assert "A private study cannot run `bartlett`" in seen["refusals"]["private"]


def test_the_new_kind_refuses_a_group_with_rows_at_too_few_sites(tmp_path):
    build(tmp_path, "Adding a kind of query", {})

    assert "to have rows at 2 sites" in run_in(tmp_path, REQUIRE_TWO_SITES)


def test_the_documented_command_records_a_page_of_the_new_kind(tmp_path):
    build(tmp_path, "Adding a kind of query", {})
    (arguments,) = re.findall(r"`python -m tests.tools.result_pages (.*)`", (ROOT / PAGE).read_text())
    folder, query = shlex.split(arguments)

    run_in(tmp_path, RECORD, str(tmp_path / folder), query)

    assert "Variance" in (tmp_path / folder / "bartlett.html").read_text()
