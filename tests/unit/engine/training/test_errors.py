"""An unexpected error ends one job at one member, and nothing else."""

import asyncio

import pytest
from structlog.testing import capture_logs

from node.core.averaging import AveragingRound
from node.ledger.contracts.training import JobState
from tests.tools.training import TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]


def break_for(job_id, target, name, monkeypatch):
    """Make a method raise for calls that concern this job."""
    working = getattr(target, name)

    def broken(first, *args, **kwargs):
        if job_id in (first, getattr(first, "id", None)):
            raise IndexError("a bug")
        return working(first, *args, **kwargs)

    monkeypatch.setattr(target, name, broken)


async def run_another_job(world):
    world.id, _ = world.bench.call(world.orgs[0], *world.proposal(world.terms))
    world.approve()
    await world.finished()
    assert world.record(2).candidates == tuple(world.orgs)


@pytest.mark.parametrize(
    ("part", "method"),
    [("learner", "statistics"), ("learner", "prepare"), ("learner", "train"), ("rows", "path"), ("rows", "why_not")],
)
async def test_the_others_finish_the_job_and_the_member_trains_in_the_next(tmp_path, monkeypatch, part, method):
    async with TrainingWorld(tmp_path, 4) as world:
        member = world.members["m1"]
        break_for(world.id, getattr(member, part), method, monkeypatch)
        world.members["m0"].learner.takes_s = 1
        with capture_logs() as logs:
            world.approve()
            await world.until(lambda job: job.training_round == 2)
        assert "unexpected IndexError" in member.engine.status()["failing_jobs"][world.id.hex()]
        assert {(entry["job"], str(entry["exc_info"])) for entry in logs} == {(world.id.hex(), "a bug")}

        await world.finished()
        assert world.record(2).candidates == ("m0", "m2", "m3")
        await run_another_job(world)
        assert member.engine.status()["failing_jobs"] == {}


async def test_a_job_that_breaks_every_state_machine_fails_and_blocks_no_other(tmp_path, monkeypatch):
    async with TrainingWorld(tmp_path, 2) as world:
        broken, step = world.id, AveragingRound.step

        def failing(self, input_, *, now):
            if hasattr(input_, "job") and input_.job.id == broken:
                raise IndexError("a bug")
            return step(self, input_, now=now)

        monkeypatch.setattr(AveragingRound, "step", failing)
        world.approve()
        await world.until_done()
        assert world.job.state is JobState.FAILED
        await run_another_job(world)


async def test_an_error_in_a_load_that_no_round_waits_for_is_reported(tmp_path, monkeypatch):
    async def failing(*_):
        await asyncio.sleep(10)
        raise IndexError("a bug")

    async with TrainingWorld(tmp_path, 4, rounds=100) as world:
        member = world.members["m1"]
        member.learner.hangs, world.members["m0"].learner.takes_s = True, 5
        monkeypatch.setattr(member.learner, "statistics", failing)
        world.approve()
        await asyncio.sleep(11)
        assert "unexpected IndexError" in member.engine.status()["failing_jobs"][world.id.hex()]
