"""Columns whose levels are codes, as outcomes and as numbers. reference.json compares such fits with R."""

import re
import shlex

import numpy as np
import pytest

from node.analytics.data.amending import amend
from node.analytics.data.cohorts import select_cohort
from node.analytics.errors import Blocked
from node.analytics.queries.local import run_locally
from node.analytics.spec.formula.models import cox_query, glm_query
from node.analytics.spec.query import Analysis
from tests.unit.analytics.queries.regression.tables import Study, patients

ROWS = patients()
INDEX = np.arange(240)
RARE = ROWS | {"grade": np.where(INDEX == 0, 3, ROWS["grade"])}


@pytest.mark.parametrize("formula", ["score ~ grade + age", "score ~ grade * sex", "Surv(stop, dead) ~ grade"])
def test_codes_with_a_rare_level_fit_like_a_numeric_column(formula):
    numeric = Study(RARE | {"grade": RARE["grade"].astype(float)})

    assert Study(RARE).fit(formula)["terms"] == numeric.fit(formula)["terms"]


@pytest.mark.parametrize("kind", [int, float])
@pytest.mark.parametrize(
    ("formula", "grade"),
    [
        ("score ~ grade", np.where(INDEX < 3, INDEX + 1, 0)),
        ("score ~ grade + I(grade^2)", np.where(INDEX, INDEX % 2, 2)),
    ],
)
def test_codes_are_blocked_like_a_numeric_column(formula, grade, kind):
    with pytest.raises(Blocked, match=r"grade (is constant|has fewer than 5 rows outside)"):
        Study(ROWS | {"grade": grade.astype(kind)}).fit(formula)


@pytest.mark.parametrize(
    "formula",
    ["score ~ factor(grade)", "score ~ grade + factor(grade)", "grade == 2 ~ age", "Surv(stop, grade == 2) ~ age"],
)
def test_rare_level_blocks_with_a_cohort_that_works(formula):
    study = Study(RARE)
    with pytest.raises(Blocked, match="A level of grade") as blocked:
        study.fit(formula)

    *_, flag, condition = shlex.split(re.search("`(lepton .*)`", str(blocked.value))[1])
    plan = amend(study.plan, cohort="NAME", where=[condition])
    query = (cox_query if formula.startswith("Surv") else glm_query)(formula, plan, cohort="NAME")
    frames = [select_cohort(plan, query, frame) for frame in study.frames]

    assert (flag, run_locally(Analysis(plan, query, study.sites), frames)["rows"]) == ("--where", 239)


def test_veto_names_the_columns_that_may_have_a_rare_level():
    with pytest.raises(Blocked, match=r"rare level of grade, run .* --where 'grade != LEVEL'"):
        Study(RARE, per_site_rules=True).fit("score ~ factor(grade) + age")


def test_cells_of_a_compared_outcome_are_its_two_classes():
    is_woman = ROWS["sex"] == "F"
    grade = np.where(is_woman, np.where(np.cumsum(is_woman) == 1, 10, 1 + INDEX % 2), ROWS["grade"])
    study = Study(ROWS | {"grade": grade})

    assert study.fit("grade == 2 ~ age:sex", family="binomial")["converged"]
    with pytest.raises(Blocked, match="Term age:sex"):
        study.fit("grade == 10 ~ age:sex", family="binomial")


@pytest.mark.parametrize(("outcome", "warns"), [("twin", True), ("twin == 2", False), ("smoker", False)])
def test_poisson_warns_about_an_outcome_coded_1_and_2(outcome, warns):
    warnings = Study(ROWS).fit(f"{outcome} ~ age", family="poisson")["warnings"]

    assert any("write the outcome as twin == 2" in each for each in warnings) == warns
