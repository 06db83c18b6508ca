import hashlib
import json
import tracemalloc

import numpy as np
import pytest
from scipy import stats

from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.queries.regression import design
from node.analytics.queries.regression.algebra import multiply, orthonormalize
from node.analytics.reports.output import as_text, render
from node.analytics.spec.logarithm import log
from tests.unit.analytics.queries.regression.reference import RECORDED, assert_matches
from tests.unit.analytics.queries.regression.tables import Study, patients

pytestmark = pytest.mark.tier("ci")

CASES = json.loads(RECORDED.read_text())
ROWS = patients()
STUDY = Study(ROWS)


def estimates(fit):
    return {term["name"]: term["estimate"] for term in fit["terms"]}


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["model"]["formula"])
def test_matches_r(case):
    assert_matches(STUDY.fit(**case["model"]), case["r"])


@pytest.mark.parametrize("case", [CASES[14], CASES[20], CASES[22]], ids=lambda case: case["model"]["formula"])
def test_matches_r_when_tied_events_span_chunks(case, monkeypatch):
    monkeypatch.setattr(design, "CHUNK_VALUES", 8 * 3)

    assert_matches(STUDY.fit(**case["model"]), case["r"])


def test_linear_regression_uses_t_quantiles():
    line = stats.linregress(ROWS["dose"], ROWS["score"])

    fit = STUDY.fit("score ~ dose")

    assert fit["terms"][1]["p"] == pytest.approx(line.pvalue, rel=1e-8)
    assert fit["terms"][1]["ci_high"] == pytest.approx(line.slope + stats.t.ppf(0.975, 238) * line.stderr)
    assert fit["r_squared"] == pytest.approx(line.rvalue**2)


def test_odds_ratio_has_woolf_interval_and_reference_row():
    cells = np.bincount(2 * (ROWS["sex"] == "M") + ROWS["ill"])
    ratio, error = cells[0] * cells[3] / (cells[1] * cells[2]), np.sqrt((1 / cells).sum())

    report = STUDY.report("ill ~ sex", family="binomial")

    reference, male = report.figure.estimates
    assert (reference.label, reference.value, reference.low) == ("sex: F", 1, None)
    assert [male.low, male.value, male.high] == pytest.approx(
        ratio * np.exp(error * stats.norm.ppf([0.025, 0.5, 0.975]))
    )
    assert ("Reference levels", "sex: F") in report.facts
    assert f"Outcome: ill = 1, in {ROWS['ill'].sum()} rows" in as_text(report)


def test_likelihood_ratio_test_counts_only_estimable_terms():
    test = STUDY.fit("Surv(stop, dead) ~ age + months + sex")["likelihood_ratio"]

    assert test["df"] == 2
    assert test["p"] == pytest.approx(stats.chi2.sf(test["statistic"], 2))


def test_reference_of_the_outcome_flips_the_event():
    ill, well = (STUDY.fit("ill ~ age", family="binomial", references=each) for each in ({}, {"ill": "1"}))

    assert estimates(well)["age"] == pytest.approx(-estimates(ill)["age"])


def test_empty_levels_are_dropped():
    study = Study(ROWS, levels={"arm": ("none", "b", "a", "other", "c")})

    fit = study.fit("score ~ arm")

    assert list(estimates(fit)) == ["(Intercept)", "arma", "armc"]
    assert fit["references"] == {"arm": "b"}
    with pytest.raises(AnalyticsError, match="Level none of arm has no rows"):
        study.fit("score ~ arm", references={"arm": "none"})


def test_factor_with_one_level_is_an_error():
    with pytest.raises(AnalyticsError, match="sex has only one level"):
        Study(ROWS | {"sex": ["F"] * 240}, levels={"sex": ("F", "M")}).fit("score ~ sex")


def test_exact_fit_warns():
    assert "exactly" in STUDY.report("months ~ age").warnings[0]


def test_numeric_levels_warn_that_they_are_a_trend():
    assert "factor(grade)" in STUDY.report("score ~ grade").warnings[0]


@pytest.mark.parametrize("scale", [1e-30, 1e30])
def test_units_do_not_matter(scale):
    formula = "score ~ dose + I(dose^3)"

    scaled = Study(ROWS | {"dose": ROWS["dose"] * scale, "score": ROWS["score"] * scale}).fit(formula)

    assert estimates(scaled)["dose"] == pytest.approx(estimates(STUDY.fit(formula))["dose"], rel=1e-10)


def test_timestamp_with_a_small_spread_is_not_aliased():
    shifted = Study(ROWS | {"age": ROWS["age"] + 1.7e9}).fit("ill ~ age", family="binomial")

    assert estimates(shifted)["age"] == pytest.approx(estimates(STUDY.fit("ill ~ age", family="binomial"))["age"])


def test_robust_errors_of_a_cubic_in_years_keep_their_digits():
    # R's sandwich package loses them, so compare with centred years, which have the same highest coefficient.
    raw, centred = (
        Study(ROWS | {"year": ROWS["year"] - shift}).fit(
            "ill ~ year + I(year^2) + I(year^3)", family="binomial", robust=True
        )
        for shift in (0, 2015)
    )

    assert raw["terms"][3]["std_error"] == pytest.approx(centred["terms"][3]["std_error"], rel=1e-6, abs=0)


@pytest.mark.parametrize("family", ["binomial", "poisson"])
def test_small_group_at_high_risk_converges_quickly(family):
    group, outcome = np.zeros(6000, int), np.zeros(6000, int)
    group[:30], outcome[15:45] = 1, 1

    fit = Study({"group": group, "y": outcome}).fit("y ~ group", family=family)

    assert fit["terms"][1]["ratio"] == pytest.approx(5955 / 15 if family == "binomial" else 5970 / 30)
    assert fit["iterations"] <= 12


def test_overshoot_on_a_skewed_column_is_not_a_veto():
    random = np.random.RandomState(2)
    x = random.exponential(size=600)
    columns = {"x": x, "y": random.poisson(np.exp(0.6 * x)).astype(float)}

    fit = Study(columns).fit("y ~ x", family="poisson")

    assert estimates(fit) == pytest.approx(estimates(Study(columns).fit("y ~ x", family="poisson", rules=False)))


SEPARATED = {
    "armc": ("ill ~ age + arm", {"family": "binomial"}, {"ill": ROWS["ill"] * (ROWS["arm"] != "c")}),
    "dose": ("ill ~ age + dose", {"family": "binomial"}, {"ill": (ROWS["dose"] > 8).astype(int)}),
    "sexM": ("visits ~ age + sex", {"family": "poisson"}, {"visits": ROWS["visits"] * (ROWS["sex"] == "M")}),
    "smoker": ("Surv(stop, dead) ~ age + smoker", {}, {"dead": ROWS["dead"] * ROWS["smoker"]}),
}


@pytest.mark.parametrize("name", SEPARATED)
def test_separation_names_the_term(name):
    formula, options, changes = SEPARATED[name]

    report = Study(ROWS | changes).report(formula, **options)

    assert (report.json["converged"], report.json["diverging"]) == (False, [name])
    assert set(estimates(report.json).values()) == {None}
    assert name in report.warnings[0]
    assert all(render(report, suffix) for suffix in ("html", "svg", "csv", "xlsx", "json"))


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("name", "expected"),
    [
        # From R's glm, and coxph with strata(site).
        ("armc", {"(Intercept)": -2.439443391, "age": 0.036693832, "armb": 0.432312723, "armc": None}),
        ("dose", {"(Intercept)": None, "age": None, "dose": None}),
        ("sexM", {"(Intercept)": None, "age": 0.040336997, "sexM": None}),
        ("smoker", {"age": 0.027315628, "smoker": None}),
    ],
)
def test_without_rules_separation_keeps_the_finite_estimates(name, expected):
    formula, options, changes = SEPARATED[name]

    report = Study(ROWS | changes).report(formula, rules=False, **options)

    assert estimates(report.json) == {term: each and pytest.approx(each, rel=1e-6) for term, each in expected.items()}
    assert report.json["diverging"] == [term for term, estimate in expected.items() if estimate is None]
    assert name in report.warnings[0]
    assert all(render(report, suffix) for suffix in ("html", "svg", "csv", "xlsx", "json"))


@pytest.mark.parametrize(
    ("formula", "options", "column", "value", "advice"),
    [
        ("score ~ log(dose)", {}, "dose", 0, r"log\(dose\) needs dose > 0.*use sqrt"),
        ("log(score) ~ age", {}, "score", -1, "needs score > 0"),
        ("score ~ sqrt(dose)", {}, "dose", -1, "needs dose >= 0"),
        ("visits ~ age", {"family": "poisson"}, "visits", -1, "needs visits >= 0"),
        ("visits ~ age", {"family": "poisson"}, "visits", 0.5, "whole numbers unless you add --robust"),
        ("visits ~ offset(log(years))", {"family": "poisson"}, "years", 0, "needs years > 0"),
        ("Surv(start, stop, dead) ~ age", {}, "stop", 0, "needs start < stop"),
    ],
)
def test_undefined_value_is_a_veto_with_advice(formula, options, column, value, advice):
    study = Study(ROWS | {column: np.append(ROWS[column][1:], value)})

    with pytest.raises(Blocked, match=advice) as blocked:
        study.fit(formula, **options)

    assert blocked.value.rule is Rule.DOMAIN


def test_delayed_entry_veto_names_a_cohort_that_compares_the_columns():
    study = Study(ROWS | {"stop": np.append(ROWS["stop"][1:], 0)})

    with pytest.raises(Blocked, match=r"--where 'start < stop'.*If that doesn't help: log\(dose\)"):
        study.fit("Surv(start, stop, dead) ~ log(dose)")


def test_own_file_gets_the_number_of_invalid_rows():
    study = Study(ROWS | {"stop": np.append(ROWS["start"][:2], ROWS["stop"][2:]), "site": np.full(240, "east")})

    with pytest.raises(Blocked, match="needs start < stop, which fails in 2 of 240 rows") as blocked:
        study.fit("Surv(start, stop, dead) ~ log(dose)", rules=False)

    assert "amend" not in str(blocked.value)
    assert "dose" not in str(blocked.value)


def test_site_without_rows_contributes_nothing():
    study = Study(ROWS, levels={"site": ("east", "empty", "north", "west")})

    for case in (CASES[15], CASES[18], CASES[22]):
        assert_matches(study.fit(**case["model"]), case["r"])


@pytest.mark.parametrize("outcome", ["y", pytest.param("Surv(t, y)", marks=pytest.mark.tier("release"))])
def test_memory_is_less_than_the_design_matrix(outcome):
    random, rows = np.random.RandomState(0), 60_000
    study = Study(
        {"g": random.randint(60, size=rows), "t": random.rand(rows), "y": random.randint(2, size=rows)}, sites=1
    )

    tracemalloc.start()
    study.fit(f"{outcome} ~ factor(g)")
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()

    assert peak < rows * 60 * 8 * 0.6


def test_public_arithmetic_has_golden_bits():
    columns = (np.arange(60.0).reshape(12, 5) ** 2 % 17 + 1) / 7

    found = orthonormalize(multiply(columns.T, columns), np.eye(5), np.ones(5))

    assert found.transform.T @ columns.T @ columns @ found.transform == pytest.approx(np.eye(5), abs=1e-12)
    assert hashlib.sha256(found.transform.astype("<f8").tobytes()).hexdigest()[:16] == "5f51ee4289e5200b"
    assert log(0.3).hex() == "-0x1.34378fcbda720p+0"
    assert log(0.3) == pytest.approx(np.log(0.3), rel=1e-15)
