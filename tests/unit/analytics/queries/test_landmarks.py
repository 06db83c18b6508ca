"""A guarded curve is published at the customary times first, unless that would isolate fewer than k rows."""

import numpy as np
import pytest

from node.analytics.data.amending import amend
from node.analytics.data.cohort_choice import with_supported_cohorts
from node.analytics.data.column_names import time_unit
from node.analytics.data.grids import time_ladder
from node.analytics.queries.local import run_locally
from node.analytics.reports.output import as_text, render
from node.analytics.spec.plan import encode_plan
from tests.unit.analytics.queries.test_guarded_survival import assert_true_to_the_rows, random_rows
from tests.unit.analytics.queries.test_km import K, km, study

DAYS = {"grid": time_ladder(4000, is_whole=True), "resolution": 1.0, "unit": "days"}
TIME = np.array([*range(20, 3000, 61), *[4000] * 41])[np.arange(90) * 7 % 90]
"""A death every 61 days, of which 30 are within five years."""


def test_five_year_survival_is_given_however_the_year_is_counted():
    records = km(TIME, TIME < 4000, at=(1825, 1826, 1826.25), **DAYS).json["at"]

    assert [(each["survival"], each["std_error"]) for each in records] == [(0.67, 0.05)] * 3


def test_a_death_between_two_landmarks_withholds_the_second():
    time = np.where(TIME == 1850, 1826, TIME)

    early, late = km(time, time < 4000, at=(1825, 1826), **DAYS).json["at"]

    assert (early["survival"], early["std_error"], late["survival"]) == (None, None, 0.66)


def test_a_death_does_not_show_where_it_is_within_its_interval():
    first, second = (np.where(TIME == 1728, day, TIME) for day in (1700, 1790))

    assert run_locally(*study(first, first < 4000, **DAYS)) == run_locally(*study(second, second < 4000, **DAYS))


def test_the_times_that_an_analyst_asks_for_do_not_change_the_result():
    first, second = (run_locally(*study(TIME, TIME < 4000, at=(day,), **DAYS)) for day in (1000, 1826))

    assert first == second


def test_the_test_is_withheld_if_a_landmark_hides_how_many_events_are_beyond_the_grid():
    # Each arm has one death between five years and the grid's end.
    time = np.repeat(TIME, 2)
    options = DAYS | {"grid": tuple(np.arange(10.0, 1901, 10))}

    result = km(time, time < 4000, np.arange(180) % 2, by="arm", **options).json

    assert (result["log_rank"], result["groups"][0]["events_beyond_grid"]) == (None, None)


def test_a_report_has_the_customary_times_by_default():
    report = km(TIME, TIME < 4000, **DAYS)

    assert [each["time"] for each in report.json["at"]] == [30, 90, 180, 365, 730, 1095, 1826, 3652]
    assert "std. error" in as_text(report)
    assert render(report, "svg")


@pytest.mark.parametrize("sites", [3, 2])
@pytest.mark.parametrize("seed", [0, 1, 2])
def test_dense_landmarks_leave_no_small_count_and_no_false_number(seed, sites):
    time, event = random_rows(seed)
    options = {"sites": sites, "unit": "months", "at": tuple(np.arange(0, 250, 3.5))}

    (group,) = run_locally(*study(time, event, **options))["groups"]

    counts = np.array([(step["events"], step["censored"]) for step in group["steps"]])
    rest = np.array([group["events"], group["rows"] - group["events"]]) - counts.sum(0)
    every = np.concatenate([counts.ravel(), abs(rest), *group.get("earliest", ()), *group.get("latest", ())])
    assert ((every == 0) | (every >= K)).all()
    assert_true_to_the_rows(km(time, event, **options), time, event)


@pytest.mark.parametrize("unit", [None, "days"])
def test_no_standard_error_is_rounded_to_zero(unit):
    time = np.array([*range(1, 41), *[150] * 950])

    steps = km(time, time < 150, unit=unit).json["groups"][0]["steps"]

    assert all(step["std_error"] != 0 for step in steps if step["events"])


@pytest.mark.parametrize(
    ("name", "first", "unit"),
    [
        ("os_months", 1, "months"),
        ("fuyrs", 1, "years"),
        ("weeks", 1, "weeks"),
        ("daystodeath", 0.01, "days"),
        ("time", 1, "days"),
        ("time", 0.01, "months"),
        ("time", 0.001, "years"),
    ],
)
def test_the_unit_follows_from_the_name_or_the_public_grid(name, first, unit):
    assert time_unit(name, (first, 100)) == unit


def test_only_a_new_survival_time_gets_a_unit_from_an_amendment():
    plan = amend(study()[0].plan, time_grids=["time=1:100:1", "age=1:100:1"])

    assert [plan.columns[name].time_unit for name in ("time", "age")] == [None, "days"]


def test_owners_of_the_previous_release_get_a_plan_without_the_unit():
    plan = study(unit="days")[0].plan

    assert encode_plan(with_supported_cohorts(plan, 7)[0]) == encode_plan(study()[0].plan)
    assert with_supported_cohorts(plan, 8) == (plan, ())


def test_clients_of_the_previous_release_get_no_empty_unit():
    assert "time_unit" not in study()[0].plan.model_dump()["columns"]["time"]
    assert study(unit="days")[0].plan.model_dump()["columns"]["time"]["time_unit"] == "days"
