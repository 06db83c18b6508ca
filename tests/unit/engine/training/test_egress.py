"""What may leave an organisation: shortened or refused, whatever the learner gives."""

import json
from types import SimpleNamespace

import numpy as np
import pytest

from node.analytics.spec.plan import parse_plan
from node.base.ml.accounting import cost_of
from node.core.averaging.fedavg import limit_norm
from node.core.averaging.sum import RuleError
from node.core.permits import EgressPolicy
from node.engine.training.egress import growth_warnings, job_violations, study_violations
from node.ledger.contracts.training import Aggregation, JobState
from tests.tools.study_cluster import PLAN
from tests.tools.training import TrainingWorld

BASE = np.array([1.0, -2.0, 0.5], dtype="<f4")


def vector(*values):
    return np.array(values, dtype="<f4")


def test_a_long_update_is_clipped_in_its_own_direction():
    change = np.array([3.0, 0.0, 4.0])

    clipped, norm = limit_norm(BASE, BASE + vector(*change), 1.0)

    moved = clipped[:].astype(float) - BASE
    assert np.linalg.norm(moved) == pytest.approx(1.0, rel=1e-6)
    assert moved == pytest.approx(change / 5.0, rel=1e-6)
    assert norm == 5


def test_a_short_update_is_unchanged():
    new = BASE + vector(0.3, 0.0, 0.4)

    assert limit_norm(BASE, new, 1.0)[0].tobytes() == new.tobytes()


@pytest.mark.parametrize("value", [-np.inf, np.inf, np.nan])
def test_a_non_finite_norm_is_rejected(value):
    with pytest.raises(RuleError, match="not finite"):
        limit_norm(BASE, vector(9.0, 9.0, value), 0.01)


def test_a_change_that_overflows_float32_is_clipped():
    base, new = vector(0.0, -3e38), vector(3e38, 3e38)

    left, _ = limit_norm(base, new, 1.0)

    assert 0 < np.linalg.norm(left[:].astype(float) - base) <= 1.0


def test_rounding_to_float32_does_not_lengthen_a_clipped_update():
    # At this magnitude, float32 has a spacing of 1, and each clipped change is 0.6.
    base = np.full(100, 2.0**23, "<f4")

    left, _ = limit_norm(base, base + 50, 6.0)

    assert np.linalg.norm(left[:].astype(float) - base) <= 6.0


def recipe_with(**changes):
    recipe = {
        "label": "ill",
        "columns": [{"kind": "categorical", "name": "town", "categories": ["York", "Hull"]}],
        "model": {"kind": "mlp", "hidden": [4]},
        "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
        "seed": 0,
    }
    return json.dumps(recipe | changes).encode()


@pytest.mark.parametrize(
    ("changes", "values"),
    [
        ({}, 3 * 4 + 4 + 4 + 1),
        ({"columns": [{"kind": "categorical", "name": "town", "categories": [], "open": True}]}, 4 + 4 + 4 + 1),
        ({"model": {"kind": "mlp", "hidden": [16_384] * 2}}, 16_384 * (3 + 1 + 16_384 + 1 + 1) + 1),
        ({"model": {"kind": "program", "source": "pass"}, "start": {"sha256": "0" * 64, "values": 77}}, 77),
    ],
    ids=["built-in", "open column", "too large to build", "program"],
)
def test_values_max_applies_to_a_proposal(changes, values):
    job = SimpleNamespace(
        study=None,
        aggregation=Aggregation(False),
        privacy_cost=None,
        privacy_unit=None,
        state=JobState.PROPOSED,
        length=0,
        terms=SimpleNamespace(minimum=2, recipe=recipe_with(**changes)),
    )

    assert job_violations(EgressPolicy(values_max=values), job) == []
    assert job_violations(EgressPolicy(values_max=values - 1), job) == [
        f"egress.values_max is {values - 1:,}, but the job's updates have {values:,} values"
    ]


@pytest.mark.parametrize(
    ("state", "length", "count"), [(JobState.PREPARING, 0, 0), (JobState.TRAINING, 10, 0), (JobState.TRAINING, 11, 1)]
)
def test_values_max_applies_to_the_real_size_once_a_job_has_started(state, length, count):
    job = SimpleNamespace(
        study=None,
        aggregation=Aggregation(False),
        privacy_cost=None,
        privacy_unit=None,
        state=state,
        length=length,
        terms=SimpleNamespace(minimum=2, recipe=recipe_with()),
    )

    assert len(job_violations(EgressPolicy(values_max=10), job)) == count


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
    job = SimpleNamespace(
        study=None,
        aggregation=Aggregation(secure),
        privacy_cost=cost,
        privacy_unit=None,
        terms=SimpleNamespace(minimum=minimum, recipe=b"{}"),
    )

    assert [text.split()[0] for text in job_violations(policy, job)] == [f"egress.{name}" for name in violated]


@pytest.mark.parametrize(("is_open", "is_allowed"), [(True, False), (True, True), (False, False)])
def test_open_columns_can_be_forbidden(is_open, is_allowed):
    recipe = {
        "label": "ill",
        "columns": [{"kind": "categorical", "name": "town", "categories": ["York"], "open": is_open}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
        "seed": 0,
    }
    job = SimpleNamespace(
        study=None,
        aggregation=Aggregation(False),
        privacy_cost=None,
        privacy_unit=None,
        terms=SimpleNamespace(minimum=2, recipe=json.dumps(recipe).encode()),
    )

    violations = job_violations(EgressPolicy(allow_open_columns=is_allowed), job)

    assert [text.split()[0] for text in violations] == ["egress.allow_open_columns"] * (is_open and not is_allowed)
    assert len(growth_warnings(EgressPolicy(values_max=9), job)) == is_open
    assert growth_warnings(EgressPolicy(), job) == ()


@pytest.mark.virtual_time
async def test_only_a_member_that_clips_its_update_logs_it(tmp_path):
    world = TrainingWorld(tmp_path, 3, length=100, rounds=1, minimum=3)
    world.members["m0"].egress, world.members["m1"].egress = EgressPolicy(norm_max=1.0), EgressPolicy(norm_max=100.0)
    async with world:
        world.approve()
        await world.finished()

    norm = np.linalg.norm(world.members["m0"].learner.update(1))
    logged = {org: [line for line in member.log if "egress" in line] for org, member in world.members.items()}
    assert logged == {"m0": [f"egress policy: clipped the update's norm from {norm:.4g} to 1"], "m1": [], "m2": []}


@pytest.mark.parametrize(
    ("policy", "sites", "violated"),
    [
        (EgressPolicy(k_min=5, values_max=100, contributors_min=3, require_secure=True), 3, []),
        (EgressPolicy(norm_max=0.1, allow_open_columns=False), 1, []),
        (EgressPolicy(unit="patient_id"), 3, ["unit"]),
        (EgressPolicy(k_min=6, values_max=99, epsilon_max=8), 3, ["k_min", "values_max", "epsilon_max"]),
        (EgressPolicy(contributors_min=3, require_secure=True), 2, ["require_secure", "contributors_min"]),
    ],
)
def test_a_study_counts_only_its_data_owners(policy, sites, violated):
    assert [text.split()[0] for text in study_violations(policy, parse_plan(PLAN), sites, 100)] == [
        f"egress.{key}" for key in violated
    ]
