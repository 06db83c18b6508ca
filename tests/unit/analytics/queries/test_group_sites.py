"""An egress policy's smallest number of sites applies to every printed group."""

from dataclasses import replace

import numpy as np
import pytest

from node.analytics.errors import Rule
from node.analytics.queries.local import run_locally
from node.analytics.spec.descriptive import Count, Crosstab, Histogram, Table1
from node.analytics.spec.formula.models import cox_query, glm_query
from node.analytics.spec.plan import NumericColumn
from node.analytics.spec.query import Safeguards
from node.analytics.spec.survival import KaplanMeier
from tests.tools.descriptive import Study, run_federated

pytestmark = pytest.mark.tier("ci")

ROWS = np.arange(360)
QUERIES = {
    "table1": lambda plan: Table1(variables=("x",), by="g"),
    "levels": lambda plan: Table1(variables=("g",)),
    "crosstab": lambda plan: Crosstab(row="g", column="event"),
    "histogram": lambda plan: Histogram(column="x", by="g"),
    "km": lambda plan: KaplanMeier(time="x", event="event", by="g"),
    "glm": lambda plan: glm_query("x ~ g", plan),
    "cox": lambda plan: cox_query("Surv(x, event) ~ g", plan),
}


def study_with(sites, **options):
    """Three sites, of which the first `sites` have rows at level b."""
    columns = {
        "g": np.where((sites > ROWS % 3) & (ROWS >= 180), "b", "a").tolist(),
        "event": np.where(ROWS // 3 % 2, "1", "0").tolist(),
        "x": 1.0 + ROWS // 6 % 10,
    }
    study = Study(columns, **options)
    x = NumericColumn(resolution=1.0, cuts=(6.0,), time_grid=(5.0, 10.0))
    study.plan = study.plan.model_copy(update={"columns": study.plan.columns | {"x": x}})
    return study


def with_sites_min(study, query, sites_min):
    return replace(study.analysis(query), safeguards=Safeguards(sites_min=sites_min))


def run(study, query, sites_min):
    return run_federated(with_sites_min(study, query, sites_min), study.frames)


@pytest.mark.parametrize("per_site_rules", [False, True])
@pytest.mark.parametrize("sites", [1, 2])
@pytest.mark.parametrize("kind", QUERIES)
def test_a_group_needs_rows_at_enough_sites(kind, sites, per_site_rules):
    study = study_with(sites, per_site_rules=per_site_rules)
    query = QUERIES[kind](study.plan)

    blocked = run(study, query, sites + 1)

    assert run_locally(with_sites_min(study, query, sites), study.frames) == study.result(query)
    assert blocked.outcome.rule == Rule.CONTRIBUTORS
    assert not any(totals.reals.size for totals in blocked.totals)


@pytest.mark.parametrize("option", [{"weights": "x"}, {"entry": "x - 1", "expressions": {"x - 1": ()}}])
def test_curves_with_further_columns_count_the_sites_of_their_groups(option):
    study = study_with(2, disclosure="exact")
    frames = [replace(each, numbers={**each.numbers, "x - 1": each.numbers["x"] - 1}) for each in study.frames]
    query = KaplanMeier(time="x", event="event", by="g", **option)

    assert run_federated(with_sites_min(study, query, 3), frames).outcome.rule == Rule.CONTRIBUTORS


def test_a_variable_that_only_one_site_has_is_not_summed():
    study = Study({"x": np.where(ROWS % 3, np.nan, ROWS)})

    assert run(study, Table1(variables=("x",)), 2).outcome.rule == Rule.CONTRIBUTORS


def test_a_cohort_at_too_few_sites_is_not_counted():
    study = study_with(3)
    study.frames[2] = study.frames[2].without_rows()

    blocked = run(study, Count(), 3)

    assert (blocked.outcome.rule, len(blocked.files)) == (Rule.CONTRIBUTORS, 1)


def test_a_rare_level_at_one_site_is_merged_instead():
    study = Study({"g": ["a"] + ["b"] * 29})

    assert run(study, Table1(variables=("g",)), 3).outcome.result["variables"][0]["levels"] == ["a + b"]
