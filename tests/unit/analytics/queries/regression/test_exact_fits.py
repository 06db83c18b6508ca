"""Models in exact studies, against R's recorded results on the pooled rows."""

import csv
import io
import json
from contextlib import nullcontext, suppress
from dataclasses import replace

import numpy as np
import pytest

from node.analytics.errors import AnalyticsError, Blocked
from node.analytics.queries.local import run_locally
from node.analytics.queries.registry import computation_for, procedure_for
from node.analytics.queries.regression.contrasts import parse_contrast
from node.analytics.reports.build import build_report
from node.analytics.reports.output import render
from node.analytics.spec.formula.models import cox_query, glm_query, with_options
from node.analytics.spec.query import Safeguards
from node.analytics.sums.state import Answered
from tests.unit.analytics.queries.regression.exact_reference import RECORDED, visits
from tests.unit.analytics.queries.regression.tables import Study, patients

pytestmark = pytest.mark.tier("ci")

ROWS = visits()
EXACT, GUARDED = Study(ROWS, disclosure="exact"), Study(patients() | {"id": ROWS["id"]})
NAMES = ["(Intercept)", "age", "age2", "treatrIFN-g", "I(x/10)", "`body mass`", "age:age2"]


def approx(value):
    return pytest.approx(value, rel=1e-5, abs=0)


@pytest.mark.parametrize("case", json.loads(RECORDED.read_text()), ids=lambda case: str(list(case["model"].values())))
def test_model_equals_r(case):
    model, r = dict(case["model"]), case["r"]
    infinite = model.pop("infinite", [])

    fit = EXACT.fit(**model)

    assert (fit["diverging"], fit["converged"], fit["robust"]) == (infinite, not infinite, r["robust"])
    assert fit["vcov"]["terms"] == [term["name"] for term in fit["terms"]] == r["name"]
    kept = [at for at, each in enumerate(r["estimate"]) if each is not None]
    assert [at for at, term in enumerate(fit["terms"]) if term["estimate"] is not None] == kept
    errors = np.sqrt(np.diag(r["vcov"]))
    covariance = np.array(fit["vcov"]["matrix"], float)[np.ix_(kept, kept)]
    assert np.abs((covariance - r["vcov"]) / np.outer(errors, errors)).max() < 1e-5
    for at, error in zip(kept, errors, strict=True):
        assert fit["terms"][at]["estimate"] == pytest.approx(r["estimate"][at], abs=1e-6 * error)
        assert fit["terms"][at]["std_error"] == approx(error)
    for key in r.keys() & {"deviance", "null_deviance", "df_residual", "aic", "log_likelihood", "null_log_likelihood"}:
        assert fit[key] == pytest.approx(r[key], rel=1e-8), key
    assert ("aic" in r) == (fit["aic"] is not None)
    assert [[each["estimate"], each["std_error"]] for each in fit.get("contrasts", [])] == [
        approx(each) for each in r["contrasts"]
    ]
    tests = fit.get("anova", [])
    walds = {each["term"]: each["wald"] for each in tests}
    assert walds == {term: each and approx(each) for term, each in r.get("wald", {}).items()}
    ratios = {each["term"]: [each["lr_df"], each["lr"], each["lr_p"]] for each in tests if each["lr_df"]}
    assert ratios == {term: approx(each) for term, each in r.get("lr", {}).items() if each[0]}
    if "ipw" in model:
        assert [each["effective_rows"] for each in fit["ipw"]["groups"]] == approx(r["effective_rows"])
        balance = {f"{each['variable']} {each['level'] or ''}".strip(): each for each in fit["balance"]}
        for name, expected in r["balance"].items():
            assert {key: balance[name][key] for key in expected} == approx(expected)


def test_infinite_coefficient_is_named_and_voids_only_its_contrasts():
    fit = EXACT.fit("ill ~ age + months + blood", family="binomial", contrasts=["bloodrare - bloodB", "10 * age"])

    assert "tend to infinity, so they have no estimate (NA): bloodrare." in fit["warnings"][0]
    assert fit["warnings"][1].endswith("earlier terms: months.")
    assert [each["estimate"] for each in fit["contrasts"]] == [None, approx(10 * fit["terms"][1]["estimate"])]


@pytest.mark.parametrize(
    ("formula", "options"), [("old ~ age", {"family": "binomial"}), ("Surv(rank, dead) ~ order", {})]
)
def test_complete_separation_has_no_estimates(formula, options):
    rank = np.arange(240.0)
    rows = ROWS | {"old": (ROWS["age"] > 60).astype(int), "rank": rank, "order": -rank}

    fit = Study(rows, disclosure="exact").fit(formula, **options)

    assert fit["diverging"][-1] == formula.split()[-1]
    assert all(term["estimate"] is None for term in fit["terms"])


@pytest.mark.parametrize(("formula", "options"), [("few ~ 1", {"family": "binomial"}), ("Surv(stop, few) ~ age", {})])
def test_few_events_are_hidden(formula, options):
    report = Study(ROWS | {"few": (np.arange(240) < 3).astype(int)}, disclosure="exact").report(formula, **options)

    assert report.json["events"] is None
    assert "fewer than 5" in render(report, "txt").decode()


def test_few_clusters_are_hidden_and_warned_about():
    fit = EXACT.fit("score ~ age + cluster(site)")

    assert fit["clusters"] == 5
    assert "too small" in fit["warnings"][0]
    assert Study(ROWS, disclosure="exact", k=6).fit("score ~ age + cluster(site)")["clusters"] is None


def test_balance_hides_the_shares_of_a_rare_level():
    fit = EXACT.fit("score ~ treated", ipw="treated ~ blood")

    assert [each["mean_treated"] is None for each in fit["balance"]] == [False, False, True]


@pytest.mark.parametrize(
    ("formula", "options", "message"),
    [
        ("score ~ log(some)", {}, r"log\(some\) needs some > 0, which fails in \d\d of 240 rows"),
        ("score ~ sqrt(below)", {}, "needs below >= 0, which fails in fewer than 5 of 240 rows"),
        ("score ~ age", {"weights": "below"}, "--weights needs below >= 0"),
        ("Surv(stop, dead) ~ age", {"weights": "some"}, "--weights needs some > 0"),
        ("Surv(age, stop, dead) ~ dose", {}, "needs age < stop.*--where"),
        ("score ~ treated", {"ipw": "treated ~ log(some)"}, r"log\(some\) needs"),
        ("score ~ 1", {"weights": "one"}, "Fewer than 5 rows have a weight above 0"),
    ],
)
def test_invalid_values_are_named(formula, options, message):
    at = np.arange(240.0)
    study = Study(ROWS | {"below": at - 1, "one": 1.0 * (at == 3)}, disclosure="exact")

    with pytest.raises(Blocked, match=message):
        study.fit(formula, **options)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"weights": "arm"}, "Weights are numbers"),
        ({"weights": "share", "ipw": "treated ~ age"}, "one kind of weights"),
        ({"ipw": "arm ~ age"}, "In --ipw.*two levels"),
        ({"ipw": "ill ~ age"}, "ill is the outcome"),
        ({"ipw": "treated ~ age + cluster(id)"}, "plain logistic model"),
        ({"ipw": "old ~ age"}, "determine the treatment"),
        ({"contrasts": ["arma - armb"]}, "A reference level has none"),
    ],
)
def test_invalid_options_are_explained(options, message):
    study = Study(ROWS | {"old": (ROWS["age"] > 60).astype(int)}, disclosure="exact")

    with pytest.raises(AnalyticsError, match=message):
        study.fit("ill ~ arm", family="binomial", **options)


@pytest.mark.parametrize(
    "fields",
    [
        {"contrasts": ("age",)},
        {"weights": "dose"},
        {"cluster": "id"},
        {"ipw": glm_query("treated ~ age", GUARDED.plan, family="binomial")},
    ],
)
def test_owners_of_a_guarded_study_reject_what_its_rules_do_not_cover(fields):
    query = glm_query("score ~ age", GUARDED.plan).model_copy(update=fields)

    with pytest.raises(AnalyticsError, match="needs an exact study, because"):
        procedure_for(GUARDED.analysis(query))


def test_guarded_study_has_tests_of_terms_but_no_covariance_matrix():
    formula = "Surv(stop, dead) ~ age + arm"

    fit, unguarded = (GUARDED.fit(formula, anova=True, rules=rules) for rules in (True, False))

    assert [[each["wald"], each["lr"]] for each in fit["anova"]] == [
        approx([each["wald"], each["lr"]]) for each in unguarded["anova"]
    ]
    assert fit["vcov"] is None
    assert "vcov" not in GUARDED.run(glm_query("score ~ age", GUARDED.plan))
    with pytest.raises(AnalyticsError, match="--robust in a Cox model needs an exact study"):
        GUARDED.fit(formula, robust=True)


def test_csv_file_keeps_one_row_per_coefficient():
    report = EXACT.report("score ~ age")

    assert [row["Term"] for row in csv.DictReader(io.StringIO(render(report, "csv").decode()))] == [*NAMES[:2]]
    assert report.tables[-1].title == "Covariance"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("age2-age", {"age": -1, "age2": 1}),
        ("treatrIFN-g - -2*I(x/10) = 0", {"treatrIFN-g": 1, "I(x/10)": 2}),
        ("((Intercept) + `body mass`) / 4", {"(Intercept)": 0.25, "`body mass`": 0.25}),
        ("(70 - 60) * age:age2 + `age` * 1e1", {"age:age2": 10, "age": 10}),
    ],
)
def test_contrast_is_parsed_with_rs_names(text, expected):
    assert parse_contrast(text, NAMES).tolist() == [expected.get(name, 0) for name in NAMES]


@pytest.mark.parametrize(
    "text", ["", "age3", "age * age2", "1 / age", "age + 1", "age - age", "age / 0", "(age", "2 age", "(" * 99 + "age"]
)
def test_invalid_contrast_is_rejected(text):
    with pytest.raises(AnalyticsError, match="In the contrast"):
        parse_contrast(text, NAMES)


@pytest.mark.parametrize(("ipw", "is_blocked"), [("treated ~ age + sex", False), ("treated ~ blood", True)])
def test_balance_table_obeys_the_fewest_sites_per_group(ipw, is_blocked):
    query = with_options(glm_query("score ~ 1", EXACT.plan), EXACT.plan, ipw=ipw)
    analysis = replace(EXACT.analysis(query), safeguards=Safeguards(sites_min=3))

    with pytest.raises(Blocked, match="rows at 3 sites") if is_blocked else nullcontext():
        assert run_locally(analysis, EXACT.frames)["balance"]


@pytest.mark.parametrize("formula", ["ill ~ arm + age", "Surv(stop, dead) ~ arm + age + cluster(id)"])
def test_false_sums_end_a_query_without_a_crash(formula):
    query = (cox_query if "Surv" in formula else glm_query)(formula, EXACT.plan)
    query = with_options(query, EXACT.plan, ipw="treated ~ age + sex", anova=True, contrasts=["armb - armc"])
    analysis, random = EXACT.analysis(query), np.random.RandomState(0)
    computation = computation_for(analysis)
    for forged in range(1, 16):
        state, sums = computation.initial(), 0
        with suppress(Blocked):
            while computation.outcome(state) is None:
                total = sum(computation.contribute(state, frame, None).astype(np.int64) for frame in EXACT.frames)
                if (sums := sums + 1) == forged:
                    total[random.choice(np.flatnonzero(total), 3)] *= random.choice([-1, 0, 2])
                state = computation.advance(state, total)
        if isinstance(state, Answered):
            assert render(build_report(state.result, analysis), "html")
