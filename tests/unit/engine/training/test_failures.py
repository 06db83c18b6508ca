"""A job whose training fails at every member is told apart from an outage, and retried less and less often."""

import asyncio

import pytest

from node.engine.training.failures import Failures
from node.ledger.contracts.training import Aggregation, JobState
from tests.tools.training import TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

SECURE = Aggregation(secure=True, max_update_billionths=4 * 10**9)
HOUR_S = 3600
ERROR = "ValueError: patient 17"


def crash(world, orgs):
    for org in orgs:
        world.members[org].learner.error = ERROR


async def test_a_secure_job_that_crashes_everywhere_says_so_backs_off_and_recovers(tmp_path):
    async with TrainingWorld(tmp_path, 4, aggregation=SECURE, minimum=3) as world:
        members = world.members.values()
        world.on_change = lambda job: crash(world, world.orgs if job.training_round == 1 else ())
        world.approve()

        await asyncio.sleep(HOUR_S)

        for member in members:
            assert member.engine.failures.of(world.job) == world.orgs
            assert member.engine.status()["fails_everywhere"]
            assert 10 <= member.learner.trainings <= 14
        assert ERROR.encode() not in b"".join(value or b"" for block in world.blocks for _, value in block.state)

        world.on_change = lambda _job: None
        for member in members:
            member.learner.error = ""
        await world.until(lambda job: job.state is JobState.DONE, HOUR_S)
        assert [member.engine.failures.of(world.job) for member in members] == [[]] * 4


async def test_an_offline_member_is_not_failing(tmp_path):
    async with TrainingWorld(tmp_path, 4, aggregation=SECURE, minimum=3) as world:
        crash(world, world.orgs[:1])
        world.members[world.orgs[1]].learner.gate.clear()
        world.approve()
        await world.until(lambda job: job.training_round == 1)
        await world.members[world.orgs[1]].stop()

        await world.until(lambda job: set(job.absent) == set(world.orgs[:2]))

        engine = world.members[world.orgs[2]].engine
        assert engine.failures.of(world.job) == world.orgs[:1]
        assert not engine.status()["fails_everywhere"]


async def test_a_plain_job_that_crashes_everywhere_fails_and_names_the_members(tmp_path):
    async with TrainingWorld(tmp_path, 3) as world:
        crash(world, world.orgs)
        world.approve()

        await world.until_done()

        assert world.job.state is JobState.FAILED
        assert Failures().of(world.job) == world.orgs
