"""How the selection metric is quantized, and when a member publishes it."""

import json

import pytest

from node.base.metrics import STEPS, Evaluation
from node.base.selection import LOG_STEPS, Selection, metric_title, published_steps, selection_of

DICE = {"metric": {"name": "dice", "direction": "maximize", "range": [0, 1]}}
UNLABELLED = {"columns": []}


def published(recipe, rows=50, protocol=2, **fields):
    evaluation = Evaluation(0.9, None, rows, None, **{"metrics": {"dice": 0.843, "loss": 2.5}, **fields})
    return published_steps(evaluation, json.dumps(recipe).encode(), protocol)


@pytest.mark.parametrize("maximize", [True, False])
def test_an_unbounded_metric_keeps_its_order_and_one_percent_precision(maximize):
    selection = Selection("loss", maximize)
    values = [-1e25, -3.0, -1e-9, 0.0, 2e-20, 0.004, 0.0042, 1.0, 7e4, 1e29]

    steps = [selection.steps_of(value) for value in values]

    assert steps == sorted(set(steps), reverse=not maximize)
    assert [selection.value_of(step) for step in steps] == pytest.approx(values, rel=0.01, abs=0)
    assert all(selection.steps_of(value) in LOG_STEPS for value in (1.7e308, -1.7e308, 5e-324))


def test_a_bounded_metric_has_equal_steps_and_is_clipped():
    error = Selection("error", False, (0, 10))

    assert [error.steps_of(value) for value in (-1, 2.05, 1e300)] == [STEPS, 40, 0]
    assert (error.value_of(40), error.value_of(LOG_STEPS[0])) == (2, 0)


def test_the_recipe_chooses_the_published_metric_whatever_the_worker_says():
    assert published(DICE, selected="loss") == 42
    assert published({"label": "y"}, selected="dice") == 45
    assert selection_of(UNLABELLED).value_of(published(UNLABELLED)) == pytest.approx(2.5, rel=0.01)


def test_nothing_is_published_for_few_rows_a_private_job_or_a_missing_metric():
    assert published(DICE, rows=49) is None
    assert published(DICE, fewest=9) is None
    assert published({**DICE, "privacy": {"epsilon": 1}}) is None
    assert published(DICE, metrics={}) is None


def test_protocol_version_1_gets_only_steps_that_it_accepts():
    assert published(DICE, protocol=1) == 42
    assert published(UNLABELLED, protocol=1) is None


@pytest.mark.parametrize("metric", [7, {"name": "\x1b[2J", "direction": "maximize"}, {"name": ["a"], "direction": 1}])
def test_an_invalid_proposal_can_still_be_displayed(metric):
    assert metric_title({"label": "y", "metric": metric}) == "AUC"
