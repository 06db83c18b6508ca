"""An egress policy that is tightened after the approval keeps a member's data from the other participants."""

import asyncio

import pytest

from node.base.codec import encode
from node.base.ports import BulkRefused
from node.base.types import OrgId
from node.core.permits import EgressPolicy, Refusal
from node.engine.exchange.requests import ask_for
from node.engine.training.requests import LeavesRequest, StatisticsRequest
from node.engine.training.secure.pieces import SharesRequest
from node.ledger.contracts.training import Aggregation, Phase
from tests.tools.training import TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

STRICT = OrgId("m0")
SECURE = Aggregation(secure=True, max_update_billionths=4 * 10**9)


def requests_in(world, number, aggregation):
    """What other participants may normally fetch from the strict member in this round."""
    if number == 0:
        return [(world.orgs[1], StatisticsRequest(world.id, STRICT))]
    part = world.record(number).ranges[1]
    leaves = LeavesRequest(world.id, number, STRICT, part.start, part.stop, part.start)
    return [
        (part.reducer, request) for request in (leaves, *([SharesRequest(world.id, number)] if aggregation else []))
    ]


@pytest.mark.parametrize(
    "policy",
    [
        EgressPolicy(require_secure=True),
        EgressPolicy(epsilon_max=4),
        EgressPolicy(contributors_min=3),
        EgressPolicy(unit="id"),
    ],
)
async def test_not_even_statistics_are_committed(tmp_path, policy):
    world = TrainingWorld(tmp_path, 4, rounds=1, minimum=2)
    world.members[STRICT].egress = policy
    async with world:
        world.approve()
        await world.until_done()

        assert [world.record(number).candidates for number in (0, 1)] == [tuple(world.orgs[1:])] * 2
        assert world.members[STRICT].learner.trainings == 0
        assert any("egress policy does not allow" in line for line in world.members[STRICT].log)


@pytest.mark.parametrize(
    ("number", "phase", "aggregation"),
    [(0, Phase.PREPARING, None), (1, Phase.REDUCING, None), (1, Phase.REDUCING, SECURE)],
    ids=["statistics", "update", "masked update and shares"],
)
@pytest.mark.parametrize("policy", [EgressPolicy(contributors_min=4), EgressPolicy(unit="id")], ids=["minimum", "unit"])
async def test_what_was_committed_before_the_restart_is_not_served(tmp_path, number, phase, aggregation, policy):
    async with TrainingWorld(tmp_path, 4, rounds=2, minimum=3, aggregation=aggregation) as world:
        member = world.members[STRICT]
        killed = world.kill_at(STRICT, number, phase)
        world.approve()
        await world.until(lambda _job: bool(killed))
        await asyncio.gather(*killed)
        assert STRICT in world.record(number).candidates
        sent = world.sent[STRICT]

        member.egress = policy
        member.start()
        for peer, request in requests_in(world, number, aggregation):
            assert member.server._served[request.TAG].why_not(peer, request) == Refusal.EGRESS.value
        for peer, request in requests_in(world, number, aggregation):
            # The request is held until the ledger drops the member, which then is the reason.
            with pytest.raises(BulkRefused):
                await anext(member.server.serve(peer, encode(ask_for(request))))
        await world.until_done()

        assert world.sent[STRICT] == sent
        assert STRICT not in world.record(number).candidates
        assert world.record(2).candidates == tuple(world.orgs[1:])


@pytest.mark.parametrize("aggregation", [None, SECURE], ids=["plain", "secure"])
async def test_a_lower_values_max_stops_a_committed_update(tmp_path, aggregation):
    async with TrainingWorld(tmp_path, 4, length=100, rounds=2, minimum=3, aggregation=aggregation) as world:
        member = world.members[STRICT]
        killed = world.kill_at(STRICT, 1, Phase.REDUCING)
        world.approve()
        await world.until(lambda _job: bool(killed))
        await asyncio.gather(*killed)
        sent = world.sent[STRICT]

        member.egress = EgressPolicy(values_max=99)
        member.start()
        await world.until_done()

        assert world.sent[STRICT] == sent
        assert [world.record(number).candidates for number in (1, 2)] == [tuple(world.orgs[1:])] * 2


async def test_a_job_that_turns_out_too_large_pauses_without_blocks(tmp_path):
    world = TrainingWorld(tmp_path, 3, length=100, minimum=3, aggregation=SECURE)
    world.members[STRICT].egress = EgressPolicy(values_max=99)
    async with world:
        world.approve()
        await world.until(lambda job: job.shortfall == 1)
        await asyncio.sleep(10)
        height = len(world.blocks)
        await asyncio.sleep(300)

        assert len(world.blocks) == height
        assert "egress.values_max is 99" in world.members[STRICT].engine.status()["failing_jobs"][world.id.hex()]


async def test_a_compliant_job_runs(tmp_path):
    world = TrainingWorld(tmp_path, 4, rounds=1, minimum=3, aggregation=SECURE)
    world.members[STRICT].egress = EgressPolicy(require_secure=True, contributors_min=3)
    async with world:
        world.approve()
        await world.finished()

        assert world.record(1).candidates == tuple(world.orgs)
