"""An algorithm other than FedAvg runs on the unchanged engine, masks and ledger."""

import asyncio
import json
import random

import pytest

from node.core.permits import EgressPolicy
from node.engine.training.algorithms import ALGORITHMS
from node.engine.training.requests import LeavesRequest
from node.ledger.contracts.training import Aggregation, Phase, Rule
from tests.tools.exact_sum import MAGNITUDE_MAX, NAME, ExactSum
from tests.tools.secure_world import ROWS, secure_world
from tests.tools.training import TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

COUNT = 300
RECIPE = json.dumps({"algorithm": NAME, "count": COUNT}).encode()


@pytest.fixture
def registered(monkeypatch):
    monkeypatch.setitem(ALGORITHMS, NAME, ExactSum)


def write_numbers(world):
    """Each member's integers, beginning with the extremes."""
    numbers = {}
    for org, member in world.members.items():
        source = random.Random(org)
        others = (source.randrange(1 - MAGNITUDE_MAX, MAGNITUDE_MAX) for _ in range(COUNT - 3))
        numbers[org] = [MAGNITUDE_MAX - 1, 1 - MAGNITUDE_MAX, 0, *others]
        (member.folder / "data.csv").write_text("\n".join(map(str, numbers[org])))
    return numbers


def totals(numbers, orgs):
    return [sum(column) for column in zip(*(numbers[org] for org in orgs), strict=True)]


@pytest.mark.parametrize("phase", [Phase.COMMITTING, Phase.REDUCING])
async def test_masked_integers_are_summed_exactly_through_a_dropout(tmp_path, registered, phase):
    async with secure_world(tmp_path, rounds=2, recipe=RECIPE) as world:
        numbers = write_numbers(world)
        world.kill_at("m3", 2, phase)
        world.approve(ROWS)

        first, second = map(json.loads, (await world.finished()).splitlines())

        assert world.record(2).candidates == ("m0", "m1", "m2")
        assert first == totals(numbers, world.orgs)
        assert second == totals(numbers, world.record(2).candidates)


async def test_the_engine_masks_every_contribution(tmp_path, registered):
    async with secure_world(tmp_path, recipe=RECIPE) as world:
        for member in world.members.values():
            (member.folder / "data.csv").write_text("0\n" * COUNT)
        served = []
        world.on_served = lambda server, peer, request, chunk: (
            isinstance(request, LeavesRequest) and served.append(bytes(chunk))
        )
        world.approve(ROWS)

        assert json.loads(await world.finished()) == [0] * COUNT
        assert served
        assert not any(bytes(16) in chunk for chunk in served)


@pytest.mark.tier("release")
async def test_a_restarted_member_resumes_from_the_stored_state(tmp_path, registered):
    async with secure_world(tmp_path, rounds=3, minimum=4, recipe=RECIPE) as world:
        numbers = write_numbers(world)
        killed = world.kill_at("m1", 2, Phase.REDUCING)
        world.approve(ROWS)
        await world.until(lambda job: bool(killed))
        await killed[0]
        world.members["m1"].start()

        rounds = list(map(json.loads, (await world.finished()).splitlines()))

        assert rounds == [totals(numbers, world.orgs)] * 3


async def test_a_member_reads_no_data_for_an_algorithm_that_it_lacks(tmp_path):
    async with secure_world(tmp_path, recipe=RECIPE) as world:
        world.approve(ROWS)
        member = world.members["m0"]

        await asyncio.sleep(10)

        assert "this release has no algorithm 'exact-sum'" in member.engine.status()["trouble"]
        assert member.rows.reads == 0


@pytest.mark.parametrize("aggregation", [Aggregation(), Aggregation(secure=True, max_update_billionths=10**9)])
async def test_a_weight_applies_once_with_and_without_masks(tmp_path, monkeypatch, aggregation):
    class WeightedSum(ExactSum):
        def weight(self, org):
            return self.job.weight(org)

    monkeypatch.setitem(ALGORITHMS, NAME, WeightedSum)
    async with TrainingWorld(tmp_path, aggregation=aggregation, rounds=1, minimum=4, recipe=RECIPE) as world:
        numbers = write_numbers(world)
        world.approve(ROWS)

        result = json.loads(await world.finished())

        weighted = {org: [world.job.weight(org) * number for number in numbers[org]] for org in numbers}
        assert result == totals(weighted, world.orgs)


@pytest.mark.parametrize(
    "aggregation",
    [Aggregation(bits=8), Aggregation(rule=Rule.MEDIAN, max_byzantine=1), Aggregation(momentum_millionths=500_000)],
)
async def test_terms_that_would_change_the_sum_are_rejected(tmp_path, registered, aggregation):
    async with TrainingWorld(tmp_path, aggregation=aggregation, minimum=4, recipe=RECIPE) as world:
        write_numbers(world)
        world.approve(ROWS)

        await asyncio.sleep(10)

        assert "needs exact sums" in world.members["m0"].engine.status()["trouble"]
        assert not world.record(0).commitments


async def test_a_member_with_a_norm_limit_stays_out_of_a_job_that_would_not_clip(tmp_path, registered):
    world = secure_world(tmp_path, recipe=RECIPE)
    world.members["m3"].egress = EgressPolicy(norm_max=1.0)
    async with world:
        numbers = write_numbers(world)
        world.approve(ROWS)

        assert json.loads(await world.finished()) == totals(numbers, ["m0", "m1", "m2"])
        assert any("does not clip its updates" in line for line in world.members["m3"].log)


async def test_no_member_contributes_if_the_weights_could_overflow(tmp_path, monkeypatch):
    monkeypatch.setattr(ExactSum, "weight", lambda self, org: 128)
    monkeypatch.setitem(ALGORITHMS, NAME, ExactSum)
    async with secure_world(tmp_path, recipe=RECIPE) as world:
        write_numbers(world)
        world.approve(ROWS)

        await asyncio.sleep(10)

        assert "sum to at most 511" in world.members["m0"].engine.status()["trouble"]
        assert not world.record(1).commitments
