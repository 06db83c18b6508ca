"""A member whose worker waits in a cluster's queue says so, and holds up only a round that needs it."""

import asyncio

import pytest

from node.engine.training.site import DATA_WAIT_MS_MAX
from tests.unit.engine.training.test_loading import SLOW_S, contributes, paced

pytestmark = [pytest.mark.virtual_time, pytest.mark.tier("ci")]


def queue(member):
    member.learner.batch_job = "7"
    member.learner.gate.clear()


def start(member):
    member.learner.batch_job = None
    member.learner.gate.set()


async def test_a_round_that_needs_a_queued_member_waits_as_long_as_the_queue(tmp_path):
    async with paced(tmp_path, 2) as world:
        queue(world.members["m1"])
        world.approve()
        await asyncio.sleep(DATA_WAIT_MS_MAX / 1000 + SLOW_S)

        assert (world.job.active, world.job.training_round, world.job.current.dropped) == (True, 1, ())
        assert world.members["m0"].engine.status()["progress"]["m1"] == "waiting in the queue"
        start(world.members["m1"])
        await world.until(contributes("m1"))


async def test_the_others_continue_without_a_queued_member_until_it_runs(tmp_path):
    async with paced(tmp_path, takes_s=10) as world:
        queue(world.members["m3"])
        world.approve()

        await world.until(lambda job: job.training_round == 2, SLOW_S + 30)
        start(world.members["m3"])
        await world.until(contributes("m3"), SLOW_S)
