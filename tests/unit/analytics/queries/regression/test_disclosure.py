"""Attacks by a client that builds its queries by hand."""

import contextlib

import numpy as np
import pytest
from pydantic import ValidationError

from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.queries.registry import computation_for, procedure_for
from node.analytics.reports.build import build_report
from node.analytics.reports.output import render
from node.analytics.spec.formula.models import cox_query, glm_query
from node.analytics.spec.regression import Cox, Glm, Variable
from node.analytics.sums.procedure import Totals
from node.analytics.sums.state import Answered
from tests.unit.analytics.queries.regression.tables import Study, patients

pytestmark = pytest.mark.tier("ci")

ROWS = patients()
INDEX = np.arange(240)


def terms(*labels):
    """Terms such as `age:sex` or `age/cube`."""
    return tuple(
        tuple(
            Variable(**dict(zip(("column", "transform"), part.split("/"), strict=False))) for part in label.split(":")
        )
        for label in labels
    )


def glm(response, *labels, **fields):
    return Glm(response=Variable(column=response), terms=terms(*labels), **fields)


def cox(*labels, **fields):
    return Cox(time="stop", event="dead", terms=terms(*labels), **fields)


def first(count, among=True):
    """1 in the first rows that qualify, and 0 elsewhere."""
    among = np.broadcast_to(among, 240)
    return (among & (np.cumsum(among) <= count)).astype(int)


def women_in_arm_a(count):
    cell = (ROWS["arm"] == "a") & (ROWS["sex"] == "F")
    return {"sex": np.where(cell & (first(count, cell) == 0), "M", ROWS["sex"])}


def changed(name, value):
    return {name: np.append(value, ROWS[name][1:])}


EAST = ROWS["site"] == "east"
ATTACKS = {
    "reference cell of an interaction": (glm("score", "sex", "arm", "sex:arm"), women_in_arm_a(4), "Term sex:arm"),
    "interaction without main effects": (glm("score", "sex:arm", intercept=False), women_in_arm_a(1), "Term sex:arm"),
    "rare value of a 0/1 column": (glm("score", "smoker"), {"smoker": first(4)}, "level of smoker"),
    "rare reference of a 0/1 column": (glm("score", "smoker/square"), {"smoker": 1 - first(1)}, "level of smoker"),
    "rare outcome class": (glm("ill", "age", family="binomial"), {"ill": first(4)}, "outcome ill"),
    "rare class in a linear model": (glm("ill", "age"), {"ill": 1 - first(1)}, "outcome ill"),
    "count that is almost always 0": (glm("visits", "age", family="poisson"), {"visits": 3.0 * first(2)}, "visits"),
    "nearly constant number": (glm("score", "dose"), {"dose": 7.0 + first(4)}, "dose is constant"),
    "powers that isolate a value": (
        glm("score", "dose", "dose/square"),
        {"dose": 1.0 + INDEX % 2 + 5 * first(2)},
        "dose has fewer than 5 rows outside",
    ),
    "product with one nonzero row": (
        glm("score", "age:dose"),
        {"age": ROWS["age"] * (INDEX <= 120), "dose": ROWS["dose"] * (INDEX >= 120)},
        "Term age:dose",
    ),
    "information across two terms": (glm("score", "arm", "age:sex"), women_in_arm_a(1), "arm and sex"),
    "score of a group's only case": (
        glm("ill", "age:sex", family="binomial"),
        {"ill": ROWS["ill"] * (ROWS["sex"] == "M") + first(1, ROWS["sex"] == "F")},
        "Term age:sex",
    ),
    "group in which one outcome is nonzero": (
        glm("visits", "sex"),
        {"visits": ROWS["visits"] * (ROWS["sex"] == "M") + 9 * first(1, ROWS["sex"] == "F")},
        "In a group of sex, the outcome visits",
    ),
    "robust errors of additive factors": (glm("score", "sex", "arm", robust=True), women_in_arm_a(1), "arm and sex"),
    "exposure of additive factors": (
        glm("visits", "sex", "arm", family="poisson", exposure="years"),
        women_in_arm_a(1),
        "arm and sex",
    ),
    "power whose plain column is in another query": (
        glm("score", "dose/square"),
        {"dose": 1.0 + INDEX % 2 + first(1, INDEX % 2 == 1)},
        "dose has fewer than 5 rows outside",
    ),
    "transformed outcome with a rare value": (
        Glm(response=Variable(column="dose", transform="sqrt"), terms=terms("age")),
        {"dose": INDEX % 2 + 2.0 * first(1)},
        "dose has fewer than 5 rows outside",
    ),
    "transformed outcome with a rare level": (
        Glm(response=Variable(column="grade", transform="sqrt"), terms=terms("age")),
        {"grade": INDEX % 2 + 2 * first(1)},
        "level of grade",
    ),
    "few events": (cox("age"), {"dead": first(4)}, "fewer than 5 events"),
    "events with nobody else at risk": (
        cox("age", start="start"),
        {"start": 1.0 * np.maximum(INDEX, 20), "stop": np.maximum(INDEX, 20) + 0.5, "dead": first(1) + (INDEX > 100)},
        "fewer than 5 events",
    ),
    "column that varies only at a site with one event": (
        cox("dose"),
        {"dose": np.where(EAST, ROWS["dose"], 1), "dead": ROWS["dead"] * ~EAST + first(1, EAST)},
        "Term dose",
    ),
    "small stratum": (cox("age", strata=("sex", "arm")), women_in_arm_a(2), "stratum"),
    "slope of a site with few events": (
        cox("age:site"),
        {"dead": ROWS["dead"] * ~EAST + first(4, EAST)},
        "With `site` in the model",
    ),
    "small cell at one site": (glm("score", "smoker", "site"), {"smoker": ~EAST + first(1, EAST)}, "With `site`"),
}


@pytest.mark.parametrize(("query", "changes", "message"), ATTACKS.values(), ids=ATTACKS)
def test_small_cell_blocks_the_query_before_any_values(query, changes, message):
    study = Study(ROWS | changes)
    computation = computation_for(study.analysis(query))

    state = computation.initial()
    for _ in ("vetoes", "counts"):
        if computation.outcome(state) is None:
            words = [computation.contribute(state, frame, None).astype(np.int64) for frame in study.frames]
            state = computation.advance(state, sum(words))

    assert computation.outcome(state).rule == Rule.CELL_SIZE
    assert message in computation.outcome(state).message


def test_additive_factors_may_have_a_small_combination():
    study = Study(ROWS | women_in_arm_a(1))

    assert study.run(glm("score", "sex", "arm"))["converged"]
    assert study.run(glm("score", "age", "sex", "arm", robust=True))["converged"]


def test_cells_of_exactly_k_rows_pass():
    assert Study(ROWS | women_in_arm_a(5)).run(glm("score", "sex", "arm", "sex:arm"))["converged"]


@pytest.mark.parametrize(
    ("changes", "plan"), [({"site": np.where(EAST, "east", "west")}, {}), ({}, {"per_site_rules": True})]
)
def test_site_with_one_event_vetoes_only_when_masks_cannot_hide_it(changes, plan):
    rows = ROWS | {"dead": ROWS["dead"] * ~EAST + first(1, EAST)}

    assert Study(rows).run(cox("age"))["converged"]
    with pytest.raises(Blocked, match="A site has a cell"):
        Study(rows | changes, **plan).run(cox("age"))


def test_few_censored_rows_are_not_counted():
    assert Study(ROWS | {"dead": 1 - first(2)}).run(cox("age"))["events"] is None


def test_too_many_parameters():
    study = Study({name: ROWS[name][:15] for name in ("score", "age", "dose", "year", "cents")})

    assert study.run(glm("score", "age", "dose", "year"))["converged"]
    with pytest.raises(Blocked, match="5 parameters for 15 rows") as blocked:
        study.run(glm("score", "age", "dose", "year", "cents"))
    assert blocked.value.rule is Rule.PARAMETERS


def test_power_cannot_single_out_an_extreme_row():
    study = Study(ROWS | changed("dose", 60))

    assert study.run(glm("score", "dose"))["converged"]
    with pytest.raises(Blocked, match=r"extreme in I\(dose\^3\)") as blocked:
        study.run(glm("score", "dose/cube"))
    assert blocked.value.rule is Rule.WEIGHTS


def test_exposure_cannot_single_out_a_row():
    with pytest.raises(Blocked) as blocked:
        Study(ROWS | changed("years", 1e4)).run(glm("visits", "age", family="poisson", exposure="years"))

    assert blocked.value.rule is Rule.WEIGHTS


@pytest.mark.parametrize(
    "query", [glm("ill", "cents", family="binomial"), glm("visits", "cents", family="poisson"), cox("cents")]
)
def test_site_leaves_when_a_false_score_steers_the_coefficients(query):
    study = Study(ROWS)
    steps = procedure_for(study.analysis(query)).steps()

    def total(step):
        counts, reals = zip(*map(step.local, study.frames), strict=True)
        return Totals(np.sum(counts, axis=0).astype(np.int64), np.sum(reals, axis=0))

    null = total(steps.send(total(next(steps))))
    null.reals[2 if query.kind == "cox" else 3] += 1e5
    steered = steps.send(null)

    with np.errstate(all="ignore"), pytest.raises(Blocked, match="cents") as blocked:
        steered.local(study.frames[0])
    assert blocked.value.rule is Rule.WEIGHTS


@pytest.mark.parametrize(
    ("query", "message"),
    [
        (glm("score", "age/cube:dose"), "degree 4"),
        (glm("visits", family="poisson", exposure="cents"), "not an exposure"),
        (glm("ill", family="binomial", exposure="years"), "Only a model of counts"),
        (glm("score", "score/square"), "both sides"),
        (glm("score", "age:age"), "repeats"),
        (glm("score", "age:sex", "sex:age"), "repeats"),
        (glm("score", "age:sex", "age"), "before a main effect"),
        (glm("score", "age/factor"), "needs levels"),
        (glm("score", "arm/log"), "needs numbers"),
        (glm("site", "age"), "numeric or have two levels"),
        (glm("score", "site", references={"site": "moon"}), "no site moon"),
        (glm("score", "age", references={"nothing": "x"}), "no column nothing"),
        (glm("score", intercept=False), "no terms"),
        (cox("age", strata=("dead",)), "must differ"),
        (cox("age", strata=("cents",)), "needs levels"),
        (cox("stop/log"), "both sides"),
    ],
)
def test_members_validate_the_terms(query, message):
    with pytest.raises(AnalyticsError, match=message):
        procedure_for(Study(ROWS).analysis(query))


@pytest.mark.parametrize("label", ["age/exp", "age:dose:sex:arm"])
def test_transforms_and_interactions_are_a_closed_set(label):
    with pytest.raises(ValidationError):
        glm("score", label)


def test_design_has_a_size_limit():
    study = Study(ROWS | {"a": INDEX, "b": INDEX // 2})

    with pytest.raises(AnalyticsError, match="more than 200 parameters"):
        procedure_for(study.analysis(glm("score", "a/factor:b/factor")))


@pytest.mark.parametrize("formula", ["score ~ age * sex", "ill ~ age + arm", "visits ~ age", "Surv(stop, dead) ~ age"])
def test_false_sums_end_the_query_without_a_crash(formula):
    study, random = Study(ROWS), np.random.RandomState(0)
    family = {"ill": "binomial", "visits": "poisson"}.get(formula.split()[0], "gaussian")
    is_cox = formula.startswith("Surv")
    query = cox_query(formula, study.plan) if is_cox else glm_query(formula, study.plan, family=family, robust=True)
    analysis = study.analysis(query)

    for attempt in range(12):
        computation = computation_for(analysis)
        state, sums = computation.initial(), 0
        with contextlib.suppress(AnalyticsError):
            while computation.outcome(state) is None:
                total = sum(computation.contribute(state, frame, None).astype(np.int64) for frame in study.frames)
                if (sums := sums + 1) == 2 + attempt % 3:
                    total[random.choice(np.flatnonzero(total), 3)] *= random.choice([-1, 0, 2])
                state = computation.advance(state, total)
            if isinstance(state, Answered):
                assert render(build_report(state.result, analysis), "html")


@pytest.mark.parametrize(("family", "outcome"), [("binomial", 0), ("binomial", 1), ("poisson", 0)])
def test_site_with_a_constant_outcome_is_left_out_of_a_site_model(family, outcome):
    is_east = ROWS["site"] == "east"
    rows = ROWS | {"ill": np.where(is_east, outcome, ROWS["ill"])}
    others = Study({name: values[~is_east] for name, values in rows.items()})

    fit, expected = (study.fit("ill ~ age + site", family=family) for study in (Study(rows), others))

    assert (fit["uninformative"], fit["excluded"], fit["terms"]) == (True, is_east.sum(), expected["terms"])
    assert "no events, or only events" in fit["warnings"][0]
    assert not Study(rows).fit("ill ~ age", family=family)["uninformative"]


def test_site_model_veto_names_the_interaction():
    rows = ROWS | {"sex": np.where(EAST & (ROWS["arm"] == "a"), "M", ROWS["sex"])}
    rows["sex"][np.flatnonzero(EAST & (ROWS["arm"] == "a"))[0]] = "F"
    study = Study(rows, k=3)

    with pytest.raises(Blocked, match="first remove sex:arm, or remove `site`") as blocked:
        study.fit("score ~ sex * arm + site")

    assert "amend" not in str(blocked.value)
    assert study.fit("score ~ sex + arm + site")["converged"]
    assert study.fit("score ~ sex * arm")["converged"]


def test_site_model_veto_names_a_smaller_k_that_works():
    is_east = ROWS["site"] == "east"
    rows = ROWS | {"sex": np.where(is_east, np.where(first(3, is_east), "F", "M"), ROWS["sex"])}

    with pytest.raises(Blocked, match="lepton study amend --k 3"):
        Study(rows).fit("ill ~ sex + site", family="binomial")

    assert Study(rows, k=3).fit("ill ~ sex + site", family="binomial")["converged"]
    assert Study(rows).fit("ill ~ age + site", family="binomial")["converged"]
