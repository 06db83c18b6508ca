"""A robust job with a member that commits, withholds its update, and accuses the others."""

import asyncio

import pytest

from node.base.codec import encode
from node.base.ports import BulkRefused
from node.engine.training.requests import LeavesRequest
from node.ledger.contracts.training import Aggregation, Late, Missing, Phase, Rule
from tests.tools.training import TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

ROBUST = Aggregation(rule=Rule.TRIMMED_MEAN, max_byzantine=1, bits=24)
ATTACKER = "m0"


def attack(world, victims, *, is_silent, claims_missing):
    """Withhold leaves from the victims, also through relays, and accuse every other member in every attempt."""
    attempts = set()

    def on_served(server, peer, request, chunk):
        if server == ATTACKER and peer in victims and isinstance(request, LeavesRequest):
            raise BulkRefused("withheld")

    def on_change(job):
        record = job.current
        if record is None or record.phase is not Phase.REDUCING:
            return
        number, attempt = record.training_round, record.attempt
        if (number, attempt) in attempts:
            return
        attempts.add((number, attempt))
        for org in world.orgs[1:]:
            calls = [("late", Late(world.id, number, record.phase, attempt, org))]
            calls += [("missing", Missing(world.id, number, attempt, org))] * claims_missing
            for method, payload in calls:
                asyncio.get_running_loop().call_soon(world.take, ATTACKER, method, encode(payload))

    world.on_served, world.on_change = on_served, on_change
    if is_silent:
        world.swallowing |= {(org, ATTACKER) for org in victims}


@pytest.mark.parametrize(
    ("victims", "is_silent", "claims_missing", "contributes"),
    [
        (("m1",), False, True, True),
        (("m1", "m2", "m3"), False, False, False),
        (("m1", "m2"), True, False, False),
        (("m2", "m3"), True, True, False),
    ],
)
async def test_no_honest_member_is_dropped_and_the_job_finishes(
    tmp_path, victims, is_silent, claims_missing, contributes
):
    async with TrainingWorld(tmp_path, 4, length=1_100, rounds=1, minimum=3, aggregation=ROBUST) as world:
        attack(world, victims, is_silent=is_silent, claims_missing=claims_missing)
        world.delay = lambda org: 0.01
        world.approve()
        await world.finished()

        assert set(world.record(1).dropped) <= {ATTACKER}
        assert world.record(1).candidates == tuple(world.orgs if contributes else world.orgs[1:])
