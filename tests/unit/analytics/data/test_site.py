"""Selecting cohorts, and a site's checks of them."""

import random
from itertools import combinations

import pytest

from node.analytics.data import row_sets
from node.analytics.data.choices import Choices
from node.analytics.data.cohort_choice import choose_cohort
from node.analytics.data.site import open_site
from node.analytics.errors import AnalyticsError, Blocked, Rule
from node.analytics.spec.descriptive import Count, Histogram
from tests.tools.site_tables import NUMERIC, levels, plan_of, table

ROWS = range(40)
COLUMNS = {"age": NUMERIC, "bp": NUMERIC, "chol": NUMERIC, "sex": levels("F", "M")}
SOURCE = table(
    {
        "age": [20 + row for row in ROWS],
        "bp": [None if row == 20 else 100 + row for row in ROWS],
        "chol": [None if row < 10 else 200 + row for row in ROWS],
        "sex": [None if row >= 30 else "FM"[row % 2] for row in ROWS],
    }
)
TRIM = Choices(trim_cohorts=True)


def where(*conditions):
    return {"where": conditions}


@pytest.mark.parametrize(
    ("conditions", "rows"),
    [
        (["age >= 50"], 10),
        (["sex != F"], 15),
        (["chol != 1"], 30),
        (["chol < 230", "sex in [F]"], 10),
        (["age > 99"], 0),
    ],
)
def test_missing_value_fails_a_condition(conditions, rows):
    site = open_site(SOURCE, plan_of(COLUMNS, c=where(*conditions)))

    frame = site.select(Count(cohort="c"), site=2)

    assert (frame.rows, frame.excluded, frame.codes["site"].tolist()) == (rows, 40 - rows, [2] * rows)


@pytest.mark.parametrize(
    ("second", "rule"),
    [
        (where("age < 24"), Rule.COHORT_SIZE),
        (where("age >= 24"), Rule.COHORT_SIZE),
        (where("age >= 41"), Rule.COHORT_DIFFERENCE),
        (where("age >= 36"), Rule.COHORT_DIFFERENCE),
        (where("age < 44"), None),
        (where("age >= 38", "age < 50"), Rule.COHORT_DIFFERENCE),
        (where("age >= 45"), None),
        (where("age > 39"), None),
    ],
)
def test_later_cohort_is_vetoed_if_it_isolates_few_rows(second, rule):
    site = open_site(SOURCE, plan_of(COLUMNS, first=where("age >= 40"), second=second))

    assert site.vetoes == ({"second": rule} if rule else {})


def test_veto_names_the_rule_without_a_count():
    site = open_site(SOURCE, plan_of(COLUMNS, c={"complete": ["bp"]}))

    with pytest.raises(Blocked, match=r"fewer than 5 rows.*--trim-cohorts") as raised:
        site.select(Count(cohort="c"))

    assert "1" not in str(raised.value)


def test_incomplete_column_blocks_a_query():
    with pytest.raises(Blocked, match="missing values in 'chol'"):
        open_site(SOURCE, plan_of(COLUMNS)).select(Histogram(column="chol"))


def test_used_cohort_of_another_study_counts_at_approval_and_at_query_time():
    history = [open_site(SOURCE, plan_of(COLUMNS, c=where("age >= 40"))).record("c")]
    plan = plan_of(COLUMNS, c=where("age > 40"))

    assert open_site(SOURCE, plan, history=history).vetoes == {"c": Rule.COHORT_DIFFERENCE}
    with pytest.raises(Blocked):
        open_site(SOURCE, plan).select(Count(cohort="c"), history=history)


def test_suggested_drop_clears_the_veto():
    plan = plan_of(COLUMNS, c={"complete": ["bp"]})
    assert open_site(SOURCE, plan).notes[-1].endswith("dropping 1 row from the whole study, pass --drop-incomplete bp")

    site = open_site(SOURCE, plan, Choices(drop_incomplete=("bp",)))

    assert (site.vetoes, site.rows, site.incomplete) == ({}, 40, ("chol", "sex"))
    assert site.select(Count()).excluded == 1


def test_drop_is_not_suggested_once_all_rows_were_queried():
    plan = plan_of(COLUMNS, c={"complete": ["bp"]})
    history = [open_site(SOURCE, plan).record("all")]

    assert not any("--drop-incomplete" in note for note in open_site(SOURCE, plan, history=history).notes)
    assert open_site(SOURCE, plan, Choices(drop_incomplete=("bp",)), history).vetoes["all"] is Rule.COHORT_DIFFERENCE


def test_trimming_changes_only_vetoed_cohorts():
    plan = plan_of(COLUMNS, c={"complete": ["bp"]}, few=where("age < 22"))

    site = open_site(SOURCE, plan, TRIM)

    assert [site.select(Count(cohort=name)).rows for name in plan.cohorts] == [40, 35, 0]


def test_trimmed_cohort_keeps_its_rows_in_an_amendment():
    record = open_site(SOURCE, plan_of(COLUMNS, c={"complete": ["bp"]}), TRIM).record("c")
    amended = plan_of(COLUMNS, new=where("age != 59"), other=where("age >= 27"), c={"complete": ["bp"]})

    assert open_site(SOURCE, amended, TRIM, [record]).record("c") == record


def test_trimmed_sets_never_differ_by_few_rows():
    source = random.Random(0)
    for _ in range(30):
        sets = [2**60 - 1]
        for _ in range(6):
            wanted = sum(1 << row for row in source.sample(range(60), source.choice([3, 30, 55, 58])))
            sets.append(row_sets.trimmed(wanted, sets, 5))
            assert not sets[-1] & ~wanted
        members = [{row for row in range(60) if rows >> row & 1} for rows in sets]
        assert not any(0 < len(a - b) < 5 or 0 < len(b - a) < 5 for a, b in combinations([*members, set()], 2))


def test_notes_warn_about_two_owners_and_nearly_constant_columns():
    source = table({"x": [7, 8, *[5] * 20], "y": [None] * 22})

    notes = "\n".join(open_site(source, plan_of({"x": NUMERIC, "y": NUMERIC}), owners=2).notes)

    assert "masks cannot hide" in notes
    assert "same value of 'x'" in notes
    assert "every value of 'y' is missing" in notes


def test_site_needs_k_rows():
    with pytest.raises(AnalyticsError, match="needs at least 5"):
        open_site(table({"x": [1, 2]}), plan_of({"x": NUMERIC}))


CHOICES = plan_of(
    COLUMNS,
    both={"complete": ["age", "bp", "chol"]},
    chol={"complete": ["chol"]},
    old=where("age >= 65"),
    old_chol=where("age>=65") | {"complete": ["chol"]},
)


@pytest.mark.parametrize(
    ("columns", "requested", "name"),
    [
        (["age", "site"], None, "all"),
        (["age", "chol"], None, "chol"),
        (["chol", "bp"], None, "both"),
        (["chol"], "both", "both"),
        (["chol"], "old", "old_chol"),
    ],
)
def test_cohort_with_the_fewest_exclusions_is_chosen(columns, requested, name):
    choice = choose_cohort(CHOICES, columns, {"bp", "chol", "sex"}, requested)

    assert (choice.name, choice.note) == (name, "")


def test_inexact_or_absent_cohort_names_the_amendment():
    assert choose_cohort(CHOICES, ["bp"], {"bp", "chol"}).note.endswith("lepton study amend --complete bp")
    with pytest.raises(AnalyticsError, match=r"lepton study amend --where 'age >= 65' --complete bp$"):
        choose_cohort(CHOICES, ["bp"], {"bp"}, "old")
