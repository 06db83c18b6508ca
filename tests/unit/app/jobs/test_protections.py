"""The summary of a job's protections follows the terms on the ledger."""

import json
from types import SimpleNamespace

import pytest

from node.app.authoring.files.protection_tables import aggregation_as_json, aggregation_from_json
from node.app.jobs.protections import describe, privacy_as_json
from node.base.ml.accounting import cost_of
from node.ledger.contracts.training import Aggregation, Rule

PLAIN = Aggregation()
SECURE = Aggregation(secure=True, max_update_billionths=4 * 10**9)
ROBUST = Aggregation(rule=Rule.TRIMMED_MEAN, max_byzantine=2, bits=8, momentum_millionths=290_000)
PRIVATE = {"privacy": {"epsilon": 4.0, "rounds": 10}, "columns": [{}], "held_out": True}


def summary(aggregation=PLAIN, *, count=4, minimum=3, recipe=None, cost=None, rounds=10, unit=None):
    terms = SimpleNamespace(recipe=json.dumps(recipe).encode(), rounds=rounds)
    view = SimpleNamespace(terms=terms, privacy_cost=cost, privacy_unit=unit)
    job = {
        "state": "proposed",
        "start_with": None,
        "participants": [f"m{index}" for index in range(count)],
        "minimum": minimum,
        "aggregation": aggregation_as_json(aggregation),
        "privacy_cost": cost,
        "privacy_unit": unit,
        "privacy": privacy_as_json(view),
        "recipe": recipe,
    }
    return {line.topic: line.text() for line in describe(job)}


@pytest.mark.parametrize("aggregation", [PLAIN, SECURE, ROBUST, Aggregation(max_update_billionths=10**15 - 1)])
def test_aggregation_terms_survive_json(aggregation):
    assert aggregation_from_json(json.loads(json.dumps(aggregation_as_json(aggregation)))) == aggregation


@pytest.mark.parametrize(
    ("unit", "guarantee", "count"),
    [
        ("patient_id", "each person, as the column patient_id identifies them", "number of persons"),
        ("{epsilon.__class__}", "the column {epsilon.__class__} identifies", "number of persons"),
        ("group_ids", "nothing else checks that a group is a person", "number of groups"),
    ],
)
def test_a_job_with_a_unit_names_it(unit, guarantee, count):
    recipe = PRIVATE | {"privacy": PRIVATE["privacy"] | {"unit": unit}}

    lines = summary(recipe=recipe, cost=cost_of(4), unit=unit)

    assert guarantee in lines["privacy"]
    assert count in lines["learned"]
    assert "size in bytes" in lines["learned"]
    assert "row count" not in lines["learned"]


def test_a_plain_job_says_what_it_exposes():
    lines = summary(minimum=2, recipe={"columns": [{}], "held_out": True})

    assert [lines[topic][:4] for topic in ("secure", "robust", "privacy")] == ["Off."] * 3
    assert "25% of every raw update" in lines["secure"]
    assert "two contributors" in lines["secure"]
    assert "validation scores" in lines["learned"]
    assert "statistics" in lines["learned"]


@pytest.mark.parametrize("held_out", ["hiv", {"latest": "hiv"}])
def test_columns_that_split_or_weight_the_rows_are_named(held_out):
    learned = summary(SECURE, recipe={"columns": [{}], "held_out": held_out, "weight": "salary"})["learned"]

    assert "Your column hiv decides which rows are held out" in learned
    assert "Your column salary weights the rows" in learned


def test_open_columns_are_disclosed_also_in_a_secure_job_but_not_in_a_continued_one():
    recipe = {"columns": [{}, {"open": True}]}

    assert "names of your categories with at least 5 rows, up to 64" in summary(SECURE, recipe=recipe)["learned"]
    assert "names" not in summary(recipe=recipe | {"start": {}})["learned"]
    assert "names" not in summary(recipe={"columns": [{}]})["learned"]


def test_a_reproducible_program_is_said_to_lose_the_protection_of_its_own_noise():
    program = {"model": {"kind": "program"}}
    reproducible = program | {"reproducible": True}

    assert "gives no differential privacy" in summary(recipe=reproducible)["reproducible"]
    assert "reproducible" not in summary(recipe=program)
    assert "reproducible" not in summary(recipe=reproducible | PRIVATE, cost=cost_of(4.0, 1e-5))


def test_embedding_tables_are_named_as_text_unless_the_job_is_private():
    config = {"initial_arrays": "a", "script": "train.py", "tables": ["users.weight", "{0}\x1b[2J"]}
    recipe = {"model": {"kind": "program", "source": "source", "config": config}}

    plain = summary(SECURE, recipe=recipe)
    private = summary(SECURE, recipe=recipe | PRIVATE, cost=cost_of(4.0, 1e-5))

    assert "tables: users.weight, {0}\\x1b[2J. A row that only one member changes" in plain["tables"]
    assert "tables" not in private


def test_a_secure_job_names_the_coalition_that_breaks_it():
    assert "at least 5 updates, unless 4 participants collude" in summary(SECURE, count=7, minimum=5)["secure"]


def test_a_robust_job_says_how_much_of_each_update_reducers_see():
    lines = summary(ROBUST, count=7, minimum=5)

    assert "43% of every raw update" in lines["secure"]
    assert "Up to 2 of the 7" in lines["robust"]


def test_a_private_job_shares_no_statistics_and_states_the_exceptions_that_apply():
    lines = summary(recipe=PRIVATE, cost=cost_of(4))
    custom = summary(recipe=PRIVATE | {"model": {"kind": "program"}, "start": {}}, cost=cost_of(4))

    assert lines["privacy"].startswith("On. ε = 4 and δ = 1e-05")
    assert "nothing is charged" in lines["budget"]
    assert not any(word in lines["learned"] for word in ("statistics", "scores"))
    assert all(word in custom["privacy"] and word not in lines["privacy"] for word in ("program", "starting model"))


def test_a_large_delta_cannot_hide_a_weak_guarantee():
    recipe = {"privacy": {"epsilon": 0.1, "delta": 0.9, "rounds": 10}}

    assert "At the usual δ = 1e-05, this is ε = 19." in summary(recipe=recipe, cost=cost_of(0.1, 0.9))["privacy"]


@pytest.mark.parametrize(
    "terms",
    [
        {"recipe": PRIVATE},
        {"recipe": PRIVATE, "cost": 1},
        {"recipe": PRIVATE, "cost": cost_of(4), "rounds": 11},
        {"recipe": {}, "cost": cost_of(4)},
        {"recipe": [1], "cost": cost_of(4)},
        {"recipe": {"privacy": "yes"}},
    ],
)
def test_contradictory_terms_are_never_shown_as_private(terms):
    assert summary(**terms)["privacy"].startswith("Invalid.")


def test_unmasked_updates_are_listed_as_raw_or_noisy():
    private = summary(ROBUST, count=7, minimum=5, recipe=PRIVATE, cost=cost_of(4))

    assert "43% of every update with its noise" in private["secure"]
    assert "your updates, but only after you have added noise" in private["learned"]
    assert "your raw updates" in summary(ROBUST)["learned"]
    assert "updates" not in summary(SECURE)["learned"]


TREES = {"model": {"kind": "trees"}, "columns": [{"open": True}], "held_out": True, "weight": "cost"}


def test_a_tree_job_says_what_histograms_reveal():
    lines = summary(SECURE, minimum=4, recipe=TREES)

    assert "hide which member a row belongs to, not what it contains" in lines["secure"]
    assert all(words in lines["learned"] for words in ("a single row", "piece together", "open columns", "cost"))
    assert "validation scores" not in lines["learned"]
    assert lines["groups"].startswith("Not protected.")
    assert "needs all participants" in lines["dropouts"]


def test_two_members_of_a_tree_job_see_each_others_histograms():
    assert "nothing hides" in summary(count=2, minimum=2, recipe=TREES)["secure"]


def test_a_tree_job_never_claims_privacy_or_robustness():
    lines = summary(ROBUST, recipe=TREES | PRIVATE, cost=cost_of(4.0))

    assert (lines["privacy"][:8], lines["robust"][:4]) == ("Invalid.", "Off.")
