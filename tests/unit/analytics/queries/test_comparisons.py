"""Exact Table 1, its tests, and correlations. `comparisons.json` is the output of `comparisons.R` (R 4.5.3)."""

import json
from pathlib import Path

import numpy as np
import pytest
from scipy import stats

from node.analytics.errors import AnalyticsError
from node.analytics.reports.output import as_text, render
from node.analytics.spec.descriptive import Correlation, Table1
from node.analytics.sums.state import INCONSISTENT
from tests.tools.descriptive import UNEVEN_SITES, Study, table_rows, trial, uneven_trial

pytestmark = pytest.mark.tier("ci")

R = json.loads(Path(__file__).with_name("comparisons.json").read_text())
EXACT = Study(uneven_trial(), UNEVEN_SITES, disclosure="exact")
A_BY_B = Table1(variables=("a",), by="b", tests=True)


def results_of(report, name):
    return {test["method"]: [test["statistic"], test["p"]] for test in report.json["tests"] if test["variable"] == name}


@pytest.mark.parametrize("by", R["table1"])
def test_an_exact_table_and_its_tests_equal_r(by):
    report = EXACT.report(Table1(variables=tuple(R["table1"][by]), by=by, tests=True))

    for variable in report.json["variables"]:
        expected = R["table1"][by][variable["name"]]
        tests = {method: pytest.approx(values, rel=1e-10) for method, values in expected["tests"].items()}
        assert results_of(report, variable["name"]) == tests
        entries = [variable["overall"], *variable["groups"]] if "entries" in expected else []
        sizes = [report.json["rows"], *(group["rows"] for group in report.json["groups"])][: len(entries)]
        for entry, size, (n, *numbers) in zip(entries, sizes, expected.get("entries", ()), strict=True):
            own = np.array([entry[key] for key in ("mean", "sd", "q1", "median", "q3")], float)
            assert own == pytest.approx(np.array(numbers, float), rel=1e-12, nan_ok=True)
            assert entry["n"] == (None if 0 < n < 5 or (n and size is None) else n)
    assert "Tests: " in as_text(report)


def test_rank_tests_are_exact_for_tens_of_thousands_of_distinct_values():
    random = np.random.default_rng(0)
    x, group = random.lognormal(0, 3, 30_000).round(7), random.choice(["a", "b"], 30_000)
    x[:2000] = 0

    report = Study({"a": x, "b": group.tolist()}, disclosure="exact").report(A_BY_B)

    expected = stats.mannwhitneyu(x[group == "a"], x[group == "b"], method="asymptotic")
    assert results_of(report, "a")["wilcox.test"] == pytest.approx(list(expected), rel=1e-12)
    assert report.json["variables"][0]["overall"]["q3"] == pytest.approx(np.quantile(x, 0.75), rel=1e-15)


@pytest.mark.parametrize(
    ("cells", "shown"),
    [
        ([[2, 9], [20, 30], [40, 50]], [[11, None, None], [50, None, None], [90, 40, 50]]),
        ([[1, 0], [20, 30], [40, 50]], [[None, None, 0], [None, None, 30], [90, 40, 50]]),
        ([[5, 0], [20, 30]], [[5, 5, 0], [50, 20, 30]]),
        ([[1, 20, 30], [2, 40, 50]], [[51, None, None, 30], [92, None, None, 50]]),
    ],
)
def test_small_counts_are_hidden_with_those_that_would_reveal_them(cells, shown):
    (variable,) = Study(table_rows(cells), disclosure="exact").report(A_BY_B).json["variables"]

    entries = [variable["overall"], *variable["groups"]]
    assert np.transpose([entry["counts"] for entry in entries]).tolist() == shown
    for entry in entries:
        assert [share is None for share in entry["percentages"]] == [
            count is None or entry["n"] is None for count in entry["counts"]
        ]


def test_one_missing_value_hides_nothing_in_an_exact_study_and_the_remedy_has_its_cost_otherwise():
    columns, query = {"a": [np.nan, *range(59)], "b": ["x", "y"] * 30}, Table1(variables=("a",), by="b")

    exact, guarded = (Study(columns, disclosure=level).report(query) for level in ("exact", "guarded"))

    assert [(group["n"], group["missing"]) for group in exact.json["variables"][0]["groups"]] == [(29, 1), (30, 0)]
    assert not exact.warnings
    assert "may exclude 5 or more complete rows too" in guarded.warnings[-1]


def test_a_guarded_study_tests_only_what_it_prints():
    query = Table1(variables=("age", "change", "stage"), by="arm", tests=True)
    study = Study(trial(), resolution=0.01)

    report, hidden = study.report(query), Study(table_rows([[2, 9], [20, 30], [40, 50]])).report(A_BY_B)

    unguarded = [test for test in study.report(query, rules=False).json["tests"] if test["method"] != "kruskal.test"]
    assert report.json["tests"] == list(map(pytest.approx, unguarded))
    assert "rank tests need an exact study" in dict(report.facts)["Tests"]
    assert (hidden.json["tests"], hidden.tables[0].rows[1][-1].text) == ([], "*")


@pytest.mark.parametrize("disclosure", ["guarded", "exact"])
@pytest.mark.parametrize("columns", [table_rows([[20, 0], [0, 10], [0, 10]]), {"a": [1, 2] * 30, "b": ["x", "y"] * 30}])
def test_groups_without_a_common_value_have_an_infinite_smd(columns, disclosure):
    report = Study(columns, disclosure=disclosure).report(Table1(variables=("a",), by="b"))

    assert report.tables[0].rows[1][-1].text == "Inf"
    assert "infinite for 'a'" in report.warnings[-1]
    assert json.loads(render(report, "json"), parse_constant=pytest.fail)["variables"][0]["smd_infinite"]


def test_correlations_equal_r_on_the_complete_rows():
    columns = uneven_trial() | {"same": [0.1] * len(UNEVEN_SITES)}
    names, complete = ("age", "change", "cost", "stamp", "same"), ~np.isnan(columns["change"])
    study = Study({name: np.array(columns[name])[complete] for name in names}, disclosure="exact")

    report = study.report(Correlation(variables=names))

    *matrix, last = report.json["matrix"]
    # R's own mean of `stamp` is rounded to 1e-4.
    assert np.array(matrix)[:, :4].astype(float) == pytest.approx(np.array(R["correlation"]), rel=1e-9)
    assert last == [None] * 4 + [1]
    assert "constant" in report.warnings[0]


@pytest.mark.parametrize(
    ("study", "query", "message"),
    [
        (EXACT, Table1(variables=("age",), tests=True), "--by"),
        (EXACT, Correlation(variables=("age", "sex")), "sex is not a number"),
        (EXACT, Correlation(variables=("age", "site")), "site is not a number"),
        (EXACT, Correlation(variables=("age", "age")), "twice"),
        (Study(trial()), Correlation(variables=("age", "cost")), "needs an exact study"),
    ],
)
def test_invalid_queries_say_what_to_change(study, query, message):
    with pytest.raises(AnalyticsError, match=message):
        study.result(query)


def test_false_pooled_values_end_the_query():
    study = Study({"a": np.arange(40.0), "b": ["x", "y"] * 20}, resolution=1.0, disclosure="exact")
    table = len(study.run(A_BY_B).files) - 2

    def tamper(at, total):
        total[5000] += at >= table

    assert study.run(A_BY_B, tamper).outcome.rule == INCONSISTENT
