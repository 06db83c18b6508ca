"""What may leave an organisation: shortened or refused, whatever the learner gives."""

import json
from types import SimpleNamespace

import numpy as np
import pytest

from node.base.accounting import cost_of
from node.base.ports import LearnerError
from node.engine.training import EgressPolicy
from node.ledger.contracts.training import Aggregation

BASE = np.array([1.0, -2.0, 0.5], dtype="<f4")


def vector(*values):
    return np.array(values, dtype="<f4")


def test_a_long_update_is_shortened_in_its_own_direction_and_told_of():
    told = []
    change = np.array([3.0, 0.0, 4.0])

    left = EgressPolicy(norm_max=1.0).apply(BASE.tobytes(), (BASE + vector(*change)).tobytes(), told.append)

    moved = np.frombuffer(left, "<f4").astype(float) - BASE
    assert np.linalg.norm(moved) == pytest.approx(1.0, rel=1e-6)
    assert moved == pytest.approx(change / 5.0, rel=1e-6)
    assert told == ["egress policy: clipped the update's norm from 5 to 1"]


def test_a_short_update_leaves_as_it_is():
    told = []
    new = (BASE + vector(0.3, 0.0, 0.4)).tobytes()

    assert EgressPolicy(norm_max=1.0).apply(BASE.tobytes(), new, told.append) == new
    assert EgressPolicy().apply(BASE.tobytes(), (BASE + 100).tobytes(), told.append) == (BASE + 100).tobytes()
    assert told == []


def test_no_larger_model_leaves():
    policy = EgressPolicy(values_max=100)

    policy.check_size(100)
    with pytest.raises(LearnerError, match=r"egress\.values_max"):
        policy.check_size(101)


@pytest.mark.parametrize(
    ("secure", "cost", "minimum", "violated"),
    [
        (True, cost_of(4), 3, []),
        (False, cost_of(4), 3, ["require_secure"]),
        (True, None, 3, ["epsilon_max"]),
        (True, cost_of(4) + 1, 3, ["epsilon_max"]),
        (True, cost_of(0.5, delta=0.5), 3, ["epsilon_max"]),
        (True, cost_of(4.5, delta=1e-9), 3, []),
        (False, cost_of(4), 2, ["require_secure", "contributors_min"]),
    ],
)
def test_a_jobs_terms_are_compared_with_the_policy(secure, cost, minimum, violated):
    policy = EgressPolicy(require_secure=True, epsilon_max=4, contributors_min=3)
    job = SimpleNamespace(aggregation=Aggregation(secure), privacy_cost=cost, terms=SimpleNamespace(minimum=minimum))

    assert [text.split()[0] for text in policy.violations(job)] == [f"egress.{name}" for name in violated]


@pytest.mark.parametrize(("is_open", "is_allowed"), [(True, False), (True, True), (False, False)])
def test_open_columns_can_be_forbidden(is_open, is_allowed):
    recipe = {
        "label": "ill",
        "columns": [{"kind": "categorical", "name": "town", "categories": ["York"], "open": is_open}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
        "seed": 0,
    }
    job = SimpleNamespace(terms=SimpleNamespace(minimum=2, recipe=json.dumps(recipe).encode()))

    violations = EgressPolicy(allow_open_columns=is_allowed).violations(job)

    assert [text.split()[0] for text in violations] == ["egress.allow_open_columns"] * (is_open and not is_allowed)
