"""`among(x, condition)` chooses the rows of a function's constants, under the disclosure rules of any summary."""

import numpy as np
import pytest

from node.analytics.data.amending import amend
from node.analytics.errors import AnalyticsError, Blocked
from node.analytics.spec.plan import parse_plan
from node.analytics.spec.query import Safeguards
from tests.unit.analytics.queries.test_habits import CODES, NUMBERS, PLAN, Sites

pytestmark = pytest.mark.tier("release")

AGE = NUMBERS["age"]
IS_DEAD = CODES["dead"] == 1
FUNCTIONS = [
    "I(age - mean(among(age, {})))",
    "I(age > median(among(age, {})))",
    "scale(among(age, {}))",
    "poly(among(age, {}), 2)",
    "ns(among(age, {}), df = 2)",
    "ns(among(age, {}), knots = 60)",
    "as.numeric(factor(among(arm, {})))",
]


def with_column(name, **fields):
    plan = PLAN.model_dump()
    plan["columns"][name] |= fields
    return parse_plan(plan)


async def test_the_constants_come_from_the_chosen_rows_and_every_row_has_a_value():
    table = await Sites().table1(["scale(among(age, dead == 1))"])

    overall = table["variables"][0]["overall"]
    assert overall["n"] == 240
    assert overall["mean"] == pytest.approx((AGE.mean() - AGE[IS_DEAD].mean()) / AGE[IS_DEAD].std(ddof=1))


@pytest.mark.parametrize("knots", ["df = 2", "df = 2, Boundary.knots = range(among(age, age < 70))"])
async def test_a_spline_has_the_knots_of_the_chosen_rows_and_a_design_for_any_rows(knots):
    fit = await Sites().glm(f"days ~ ns(among(age, age < 70), {knots})")

    (variable,) = fit["design"]["variables"]
    assert (fit["rows"], variable["expression"]) == (240, "age")
    assert variable["knots"] == pytest.approx(np.quantile(AGE[AGE < 70], [0, 0.5, 1]))


@pytest.mark.parametrize(
    ("function", "r_class", "levels"),
    [("factor", "factor", ["1", "2"]), ("as.factor", None, ["1", "2"]), ("as.factor", "factor", ["2", "3"])],
)
async def test_unused_levels_are_dropped_where_r_drops_them(function, r_class, levels):
    sites = Sites(with_column("arm", r_class=r_class))

    table = await sites.table1([f"as.numeric({function}(among(arm, arm != 'a')))"], where="arm != a")

    assert table["variables"][0]["levels"] == levels


@pytest.mark.parametrize("term", FUNCTIONS)
@pytest.mark.parametrize("condition", ["age > 80.7", "age > 200"])
async def test_the_chosen_rows_must_be_at_least_k(term, condition):
    assert np.count_nonzero(AGE > 80.7) in range(1, PLAN.k)

    with pytest.raises(Blocked, match="Fewer than 5 rows"):
        await Sites().glm(f"days ~ {term.format(condition)}")


@pytest.mark.parametrize("term", FUNCTIONS)
async def test_an_egress_policy_applies_to_the_chosen_rows(term):
    with pytest.raises(Blocked, match="egress policy"):
        await Sites(safeguards=Safeguards(sites_min=3)).glm(f"days ~ {term.format('age > 80.7')}")


async def test_an_egress_policy_applies_to_each_level():
    sites = Sites(safeguards=Safeguards(sites_min=3))
    where = "as.numeric(factor(among(age > {}, age > 0))) > 0"

    assert (await sites.count(where=where.format(60)))["rows"] == 240
    with pytest.raises(Blocked, match="egress policy"):
        await sites.count(where=where.format(80.7))


@pytest.mark.parametrize("term", [*FUNCTIONS, "ns(among(age, {}), knots = 60, Boundary.knots = c(40, 81))"])
@pytest.mark.parametrize("disclosure", ["guarded", "private"])
async def test_it_needs_an_exact_study(term, disclosure):
    sites = Sites(PLAN.model_copy(update={"disclosure": disclosure}))

    with pytest.raises(AnalyticsError, match="needs an exact study"):
        await sites.glm(f"days ~ {term.format('dead == 1')}")


@pytest.mark.parametrize("term", FUNCTIONS)
async def test_the_condition_cannot_read_an_identifier(term):
    with pytest.raises(AnalyticsError, match="identifier"):
        await Sites(with_column("hits", identifier=True)).glm(f"days ~ {term.format('hits == 1')}")


def test_a_derived_column_cannot_use_it():
    with pytest.raises(AnalyticsError, match="In a query of an exact study"):
        amend(PLAN, derive=["arms = factor(among(arm, dead == 1))"])


@pytest.mark.parametrize(
    ("term", "message"),
    [
        ("I(among(age, dead == 1))", "first argument of a summary"),
        ("I(age - mean(log(among(age, dead == 1))))", "first argument of a summary"),
        ("scale(among(age))", r"Write among\(x, condition\)"),
        ("scale(among(age, arm))", "must be a number or a condition"),
        ("scale(among(age, site == 'A'))", "cannot use `site`"),
        ("factor(among(age, dead == 1))", "age is numeric"),
    ],
)
async def test_a_mistake_says_what_to_write(term, message):
    with pytest.raises(AnalyticsError, match=message):
        await Sites().glm(f"days ~ {term}")
