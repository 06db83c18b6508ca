"""Survival curves, competing risks and the test of proportional hazards in exact studies. See exact_survival.R."""

import json
from pathlib import Path
from xml.etree import ElementTree

import numpy as np
import pytest
from pydantic import TypeAdapter

from node.analytics.data.computed_columns import with_formula_columns
from node.analytics.errors import AnalyticsError
from node.analytics.queries import exact_km
from node.analytics.reports.build import build_report
from node.analytics.reports.output import as_text, render
from node.analytics.spec.formula.models import cox_query
from node.analytics.spec.survival import KaplanMeier
from node.api.http import shapes as http_shapes
from node.web.api.replies import _json
from tests.unit.analytics.queries.regression.tables import Study

pytestmark = pytest.mark.tier("ci")

R = json.loads(Path(__file__).with_name("exact_survival.json").read_text())
INDEX = np.arange(240)
DAYS, AGE = 1.0 + INDEX * 37 % 101 + INDEX % 3 * (INDEX * 11 % 29), 40.0 + INDEX * 13 % 41
ROWS = {
    "days": DAYS,
    "status": np.array([1, 0, 2, 1, 1, 0, 1])[INDEX * 5 % 7],
    "arm": np.array(list("abc"))[INDEX % 3],
    "sex": INDEX // 7 % 2,
    "age": AGE,
    "weight": 0.5 + INDEX * 7 % 5 / 2,
    "site": np.array(list("ABC"))[INDEX // 80],
    "entry": np.floor(DAYS * (INDEX % 5) / 8),
    "years": (AGE + DAYS / 10) - AGE,
}
TIMES = (0, 0.5, 30, 61.5, 100, 120, 500)


def km(rows=ROWS, disclosure="exact", **options):
    study, query = Study(rows, disclosure=disclosure), KaplanMeier(**{"time": "days", "event": "status", **options})
    return build_report(study.run(query), study.analysis(query))


def cox(formula, rows=ROWS, disclosure="exact", ties="efron", **options):
    study = Study(rows, disclosure=disclosure)
    query = cox_query(formula, study.plan, ties=ties).model_copy(update=options)
    study.frames = [with_formula_columns(study.plan, query, frame)[1] for frame in study.frames]
    return build_report(study.run(query), study.analysis(query))


def assert_columns(records, expected):
    for key, values in expected.items():
        assert [record[key] for record in records] == [value and pytest.approx(value, rel=1e-7) for value in values], (
            key
        )


def test_stated_times_medians_and_the_test_equal_r():
    report = km(by="arm", event_level="1", at=TIMES)

    assert_columns([record for record in report.json["at"] if record["at_risk"]], R["at"])
    medians = [[group[key] for key in ("median", "median_ci_low", "median_ci_high")] for group in report.json["groups"]]
    assert medians == R["medians"]
    assert report.json["log_rank"]["chi_square"] == pytest.approx(R["log_rank"])


@pytest.mark.parametrize(("last", "survival"), [(0, None), (1, 0.0)])
def test_survival_after_the_follow_up_is_unknown_unless_nobody_is_left(last, survival):
    report = km({"days": np.arange(6.0), "status": [0, 1, 1, 0, 1, last]}, at=(5.5,))

    assert [(record["at_risk"], record["survival"]) for record in report.json["at"]] == [(0, survival)]
    assert ("followed until 5" in as_text(report)) == (survival is None)


def test_nearly_equal_times_are_tied():
    pooled, by_arm = (km(time="years", event_level="1", by=by).json for by in (None, "arm"))

    assert len(np.unique(ROWS["years"])) > len(R["tied"]["survival"])
    assert_columns(pooled["groups"][0]["steps"], R["tied"])
    assert by_arm["log_rank"]["chi_square"] == pytest.approx(R["tied_log_rank"])
    assert cox("Surv(years, status == 1) ~ sex").json["terms"][0]["estimate"] == pytest.approx(R["tied_cox"])


def test_cumulative_incidences_equal_multi_state_survfit():
    records = km(by="arm", competing=True, at=TIMES).json["at"]

    for cause, expected in zip("12", R["causes"], strict=True):
        assert_columns([record for record in records if record["cause"] == cause and record["at_risk"]], expected)


def test_the_censored_level_is_never_guessed_from_the_order():
    named = {**ROWS, "status": np.array(["well", "death", "relapse"])[ROWS["status"]]}

    with pytest.raises(AnalyticsError, match="--censor-level: death, relapse, well"):
        km(named, competing=True)
    shown = km(named, competing=True, censor_level="well", event_level="relapse").json["at"]
    coded = [record for record in km(competing=True).json["at"] if record["cause"] == "2"]
    assert shown == [record | {"cause": "relapse"} for record in coded]


def test_a_large_table_keeps_every_time_and_has_a_small_figure():
    random = np.random.RandomState(0)

    report = km({"days": random.exponential(500, 20_000), "status": random.randint(2, size=20_000)})

    assert len(report.json["groups"][0]["steps"]) > 19_900
    assert len(render(report, "svg")) < 250_000


def test_too_many_times_name_a_remedy():
    times = np.arange(exact_km.CELLS_MAX // (64 * 9) + 1)

    with pytest.raises(AnalyticsError, match="Round them in a derived column"):
        km({"days": times * 1.0, "status": times % 9, "arm": times % 64}, by="arm", competing=True)


@pytest.mark.parametrize("options", [{"event_level": "1"}, {"competing": True}])
def test_figures_show_names_as_text(options):
    report = km({**ROWS, "arm": np.array(["<b>", "a & b", "c"])[INDEX % 3]}, by="arm", **options)

    texts = list(ElementTree.fromstring(render(report, "svg")).itertext())
    assert {"<b>", "a & b", "Number at risk", "80"} <= set(texts)


@pytest.mark.parametrize(
    "build",
    [
        lambda: km(by="arm", event_level="1"),
        lambda: km(by="arm", competing=True),
        lambda: cox("Surv(days, status == 1) ~ age", meta_analysis=True),
        lambda: cox("Surv(days, status == 1) ~ age"),
        lambda: cox("Surv(days, status == 1) ~ age + arm", ROWS | {"status": ROWS["status"] * (ROWS["arm"] != "b")}),
    ],
)
def test_a_remote_client_draws_the_same_figure(build):
    report, adapter = build(), TypeAdapter(http_shapes.StatsResult)

    reply = _json(adapter.dump_python({"id": "3f9a", "report": report}), 200)
    received = adapter.validate_python(json.loads(reply.body))

    assert render(received["report"], "svg") == render(report, "svg")


@pytest.mark.parametrize(
    ("name", "formula", "options"),
    [
        ("efron", "Surv(days, status == 1) ~ age + arm * sex", {}),
        ("breslow", "Surv(days, status == 1) ~ age + I(age^2) + strata(arm)", {"ties": "breslow"}),
        ("entry", "Surv(entry, days, status == 1) ~ age + arm", {}),
        ("weights", "Surv(entry, days, status == 1) ~ age + arm", {"weights": "weight"}),
        ("spline", "Surv(days, status == 1) ~ ns(age, knots = c(50, 65), Boundary.knots = c(42, 78)) + sex", {}),
    ],
)
def test_the_test_of_proportional_hazards_equals_cox_zph(name, formula, options):
    report, expected = cox(formula, ph_test=True, **options), dict(R["ph_test"][name])

    assert [each["term"] for each in report.json["ph_test"]] == [
        t.removeprefix("splines::") for t in expected.pop("term")
    ]
    assert_columns(report.json["ph_test"], expected)
    assert "GLOBAL" in as_text(report)


@pytest.mark.parametrize(
    ("days", "warning"), [(DAYS - 1, "an event is at time 0"), (np.full(240, 7.0), "undefined for age, GLOBAL")]
)
def test_an_undefined_test_of_proportional_hazards_leaves_the_fit(days, warning):
    report = cox("Surv(days, status == 1) ~ age", {**ROWS, "days": days}, ph_test=True)

    assert report.json["converged"]
    assert any(warning in each for each in report.warnings)


@pytest.mark.tier("release")
@pytest.mark.parametrize(("arm", "robust"), [("a", False), ("a", True), ("b", False)])
def test_a_level_without_events_leaves_the_test_and_the_contrasts_of_the_others(arm, robust):
    formula, rows = "Surv(days, status == 1) ~ age + arm", ROWS | {"status": ROWS["status"] * (ROWS["arm"] != arm)}
    others = {name: values[ROWS["arm"] != arm] for name, values in rows.items()}

    report = cox(formula, rows, ph_test=True, robust=robust, contrasts=("armc - armb" if arm == "a" else "armc",))

    expected = cox(formula, others, ph_test=True, robust=robust).json
    assert_columns(report.json["ph_test"], {key: [each[key] for each in expected["ph_test"]] for key in ("df", "p")})
    for key in "estimate", "std_error":
        assert report.json["terms"][0][key] == pytest.approx(expected["terms"][0][key], rel=1e-5)
        assert report.json["contrasts"][0][key] == (None if robust else pytest.approx(expected["terms"][1][key], 1e-5))
    assert b"arm: b: NA" in render(report, "svg")


def test_guarded_studies_reject_what_their_rules_do_not_cover():
    with pytest.raises(AnalyticsError, match="--competing needs an exact study"):
        km(disclosure="guarded", competing=True)
    with pytest.raises(AnalyticsError, match="--ph-test needs an exact study"):
        cox("Surv(days, status == 1) ~ age", disclosure="guarded", ph_test=True)


@pytest.mark.parametrize(
    ("formula", "options", "expected"),
    [
        ("Surv(days, status == 1) ~ arm", {}, (0.6073499158, 0.0251666909)),
        ("Surv(entry, days, status == 1) ~ age + arm + strata(sex)", {}, (0.6455050973, 0.0275039278)),
        ("Surv(days, status == 1) ~ age + arm", {"weights": "weight"}, (0.6346322333, 0.0331898954)),
        ("Surv(entry, days, status == 1) ~ arm + sex + cluster(age)", {}, (0.5860788863, 0.0249736580)),
    ],
)
def test_the_concordance_equals_r(formula, options, expected):
    """From `survival::concordance`, with `strata(site)`, and clusters within sites."""
    found = cox(formula, concordance=True, **options).json["concordance"]

    assert (found["estimate"], found["std_error"]) == pytest.approx(expected, rel=1e-8)


def test_a_guarded_study_has_no_concordance():
    with pytest.raises(AnalyticsError, match="--concordance needs an exact study"):
        cox("Surv(days, status == 1) ~ age", disclosure="guarded", concordance=True)
