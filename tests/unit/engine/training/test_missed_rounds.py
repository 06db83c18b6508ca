"""A member retries a round that needs it, and every round that it misses is explained."""

import asyncio
import json

import pytest

from node.engine.training.heartbeat import STEP_MS_MAX
from node.engine.training.missed_rounds import missed_round_notes
from node.engine.training.trainer import ATTEMPTS_MAX
from node.learning.spec.settings import UNUSED_TRAINING
from node.ledger.contracts.training import Aggregation, JobState
from tests.tools.training import TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]


def notes(world, offline=()):
    return missed_round_notes(world.bench.view, world.job, offline)


async def crash_in_round_1(world, org):
    learner = world.members[org].learner
    world.on_change = lambda job: setattr(learner, "error", "Killed" if job.training_round == 1 else "")
    world.approve()
    await learner.began.wait()
    world.on_change = lambda _job: None
    return learner


async def test_a_job_of_two_survives_a_crash(tmp_path):
    async with TrainingWorld(tmp_path, 2, length=40, minimum=2) as world:
        learner = await crash_in_round_1(world, "m1")
        learner.error = ""

        await world.until_done()

        assert (world.job.state, notes(world)) == (JobState.DONE, ())
        assert any("attempt 1 of 3" in line and "Killed" in line for line in world.members["m1"].log)


async def test_the_retries_are_bounded(tmp_path):
    async with TrainingWorld(tmp_path, 2, length=40, minimum=2) as world:
        learner = await crash_in_round_1(world, "m1")

        await world.until_done()

        assert (world.job.state, learner.trainings) == (JobState.FAILED, ATTEMPTS_MAX)


@pytest.mark.parametrize(("secure", "cost"), [(True, None), (False, 1_000_000)])
async def test_a_secure_or_private_job_does_not_use_these_retries(tmp_path, secure, cost):
    terms = {"aggregation": Aggregation(secure=secure, max_update_billionths=10**9), "privacy_cost": cost}
    async with TrainingWorld(tmp_path, 3, length=40, minimum=3, **terms) as world:
        await crash_in_round_1(world, "m1")

        await asyncio.sleep(10)

        assert (world.job.state, world.job.training_round) == (JobState.TRAINING, 1)
        assert not any("failed in attempt" in line for line in world.members["m1"].log)


async def test_a_failed_round_is_reported_and_only_its_member_has_the_error(tmp_path):
    async with TrainingWorld(tmp_path, 3, length=40, minimum=2, rounds=3) as world:
        await crash_in_round_1(world, "m2")

        await world.until_done()
        await asyncio.sleep(1)

        assert notes(world)[0].startswith("m2 missed round 1, because")
        assert "This member missed round 1, because it could not train: Killed." in world.members["m2"].log
        assert notes(world)[1] == "m2 missed rounds 2 to 3, because it was offline, or not ready to train."
        assert notes(world, offline={"m2"}) == notes(world), "being offline now doesn't explain a job that has ended"
        assert "Killed" not in str(notes(world))


async def test_a_lasting_absence_has_the_cause_that_this_member_knows(tmp_path):
    async with TrainingWorld(tmp_path, 3, length=40, minimum=2, rounds=50) as world:
        await crash_in_round_1(world, "m2")

        await world.until(lambda job: job.training_round >= 4)

        assert notes(world, offline={"m2"}) == ("m2 is offline since round 1.",)
        assert notes(world, offline={"m1"})[1].startswith("m2 is online, but has not been ready to train since round 2")


async def test_a_member_that_waits_too_long_learns_the_setting(tmp_path):
    async with TrainingWorld(tmp_path, 3, length=40, minimum=2, rounds=1) as world:
        member = world.members["m2"]
        member.learner.hangs = True
        member.learner.gate.clear()
        world.approve()

        await world.until_done()
        await asyncio.sleep(1)

        cause = "missed round 1, because it showed no progress for the job's deadline_ms = 1200"
        assert [note.startswith(f"m2 {cause}") for note in notes(world)] == [True]
        assert sum(line.startswith(f"This member {cause}") for line in member.log) == 1


async def test_a_scripts_round_may_take_long_although_it_reports_no_steps(tmp_path):
    model = {"kind": "program", "source": "pass", "config": {"initial_arrays": "a"}}
    recipe = json.dumps({"model": model, "training": UNUSED_TRAINING, "seed": 0}).encode()
    terms = {"minimum": 2, "rounds": 1, "recipe": recipe, "progress_deadline_ms": 5_000}
    async with TrainingWorld(tmp_path, 3, length=40, **terms) as world:
        world.members["m2"].learner.takes_s = STEP_MS_MAX / 1000 + 20
        world.approve()

        await world.until(lambda job: job.state is JobState.DONE, STEP_MS_MAX)

        assert notes(world) == ()
