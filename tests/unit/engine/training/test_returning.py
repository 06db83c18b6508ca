"""A member that runs is never called late, whenever it came back and however its messages are delayed."""

import asyncio
import random

import pytest

from node.ledger.contracts.training import Phase
from tests.tools.training import TrainingWorld
from tests.tools.variants import sample

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

DEADLINE_S = 5
GATHERING = ((1, Phase.CLOSING), (2, Phase.COMMITTING))


@pytest.mark.tier("release")
@pytest.mark.parametrize("seed", sample(range(12), 0, 1))
async def test_a_member_that_was_dropped_contributes_from_its_return_on(tmp_path, seed):
    rng = random.Random(seed)
    async with TrainingWorld(tmp_path, 4, rounds=100, progress_deadline_ms=1_000 * DEADLINE_S) as world:
        mean_s = {org: rng.choice([0.002, 0.01, 0.03]) for org in world.orgs}
        world.delay = lambda org: rng.expovariate(1 / mean_s[org])
        for member in world.members.values():
            member.learner.takes_s = rng.uniform(0, 0.8)
        victim = world.members[rng.choice(world.orgs)]
        world.approve()
        await world.until(lambda job: job.training_round == 1)
        await asyncio.sleep(rng.uniform(0, 2))

        await victim.stop()
        await world.until(lambda job: job.absent)
        assert world.job.absent == (victim.org,)
        await asyncio.sleep(rng.uniform(0, 2))
        victim.start()
        await world.until(lambda job: not job.absent)

        first = world.job.training_round + 1
        await world.until(lambda job: job.training_round == first)
        async with asyncio.timeout(DEADLINE_S):
            await world.until(lambda job: job.training_round > first)
        assert world.record(first).candidates == tuple(world.orgs)


async def test_a_member_that_still_gathers_the_sums_when_the_others_have_gone_on_is_waited_for(tmp_path):
    async with TrainingWorld(tmp_path, 4, length=2_200_000, progress_deadline_ms=1_000 * DEADLINE_S) as world:
        slow = world.members[world.orgs[3]]

        def slow_down(job):
            slow.chunk_s = 0.7 * DEADLINE_S if (job.training_round, job.current.phase) in GATHERING else 0.0

        world.on_change = slow_down
        world.approve()
        await world.finished()
        assert asyncio.get_running_loop().time() > DEADLINE_S
        assert world.record(2).candidates == tuple(world.orgs)


async def test_requests_that_were_sent_early_in_vain_never_fill_a_link(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=100, progress_deadline_ms=1_000 * DEADLINE_S) as world:
        world.delay = lambda org: 0.01
        unsteady = world.members[world.orgs[3]]
        world.approve()
        for _ in range(8):
            # Each time the others ask for ranges of four members, and then sum ranges of three.
            await world.until(lambda job: job.phase is Phase.CLOSING and unsteady.org in job.current.candidates)
            unsteady.learner.gate.clear()
            await world.until(lambda job: job.phase is Phase.COMMITTING)
            await unsteady.stop()
            await world.until(lambda job: job.absent)
            async with asyncio.timeout(1):
                await world.until(lambda job: job.phase is Phase.CLOSING)
            unsteady.learner.gate.set()
            unsteady.start()
        assert world.job.current.candidates == tuple(world.orgs[:3])


@pytest.mark.tier("release")
async def test_nothing_is_sent_twice_to_a_member_that_avoids_a_link_that_failed_once(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=8, progress_deadline_ms=1_000 * DEADLINE_S) as world:
        world.delay = lambda org: 0.01
        m0, m1 = world.orgs[:2]
        world.blocked.add((m0, m1))
        world.approve()
        await world.until(lambda job: job.training_round == 1)
        world.blocked.clear()
        await world.finished()
        assert world.received[m0] < 1.1 * world.received[m1]
