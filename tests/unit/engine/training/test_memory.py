"""Memory does not depend on the number of rounds or jobs, even if the garbage collector never runs."""

import asyncio
import gc
import tracemalloc

import pytest

from node.base.codec import encode
from node.engine.training.cleanup import LINGER_DEADLINES
from node.ledger.contracts.training import JobView, Phase, Stop
from tests.tools.training import TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

LENGTH = 100_000
MODEL_BYTES = 4 * LENGTH


@pytest.fixture
def used_bytes():
    """Counts large buffers. The daemon's collector runs so rarely that reference counting alone must free them."""
    gc.collect()
    gc.disable()
    tracemalloc.start()
    yield lambda: sum(trace.size for trace in tracemalloc.take_snapshot().traces if trace.size > MODEL_BYTES // 20)
    tracemalloc.stop()
    gc.enable()


async def idle(world):
    await asyncio.sleep(LINGER_DEADLINES * world.terms.progress_deadline_ms / 1000 + 1)


@pytest.mark.tier("release")
@pytest.mark.parametrize("is_dropped", [False, True])
async def test_finished_rounds_and_jobs_are_freed(tmp_path, used_bytes, is_dropped):
    async with TrainingWorld(tmp_path, 3, length=LENGTH, rounds=6, minimum=2) as world:
        for member in world.members.values():
            member.learner.takes_s = 1.5
        if is_dropped:
            # Its training is cancelled in every round.
            world.members["m2"].learner.hangs = True
            world.members["m2"].learner.gate.clear()
        before = used_bytes()
        world.approve()
        used = []
        for number in (3, 6):
            await world.until(lambda job, at=number: (job.training_round, job.phase) == (at, Phase.COMMITTING), 60)
            await asyncio.sleep(1)
            used.append(used_bytes())
        assert used[1] - used[0] < MODEL_BYTES

        await world.until_done()
        await idle(world)
        assert used_bytes() - before < MODEL_BYTES / 2


async def test_a_job_that_is_stopped_in_mid_training_is_freed(tmp_path, used_bytes):
    async with TrainingWorld(tmp_path, 2, length=LENGTH) as world:
        learner = world.members["m1"].learner
        learner.gate.clear()
        before = used_bytes()
        world.approve()
        await learner.began.wait()
        world.take("m0", "stop", encode(Stop(world.id)))
        await idle(world)
        assert used_bytes() - before < MODEL_BYTES / 2


async def test_no_finished_job_is_kept_before_or_after_a_restart(tmp_path):
    def kept():
        gc.collect()
        return [one for one in gc.get_objects() if type(one) is JobView and one.name == "forgotten"]

    async with TrainingWorld(tmp_path, 1, length=40, rounds=1, name="forgotten") as world:
        for _ in range(3):
            world.approve()
            await world.finished()
            world.id, _ = world.bench.call("m0", *world.proposal(world.terms))
        await idle(world)
        assert kept() == []

        await world.members["m0"].stop()
        world.members["m0"].start()
        await idle(world)
        assert kept() == []
