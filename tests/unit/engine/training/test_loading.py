"""A member whose data is missing or slow to load joins when it is ready, and does not hold up every round."""

import asyncio
from types import SimpleNamespace

import pytest

from node.app.daemon.queries.metrics import read_unused_rounds
from node.engine.exchange import Watch
from node.engine.training.heartbeat import STEP_MS_MAX, without_repeats
from node.engine.training.loading import IDLE_S, STILL_LOADING, Loader
from node.engine.training.site import DATA_WAIT_MS_MAX
from node.ledger.contracts.training import JobState, awaited
from tests.tools.training import TrainingWorld
from tests.tools.variants import in_release

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

MISSING = "train.csv cannot be read: No such file or directory."
SLOW_S = STEP_MS_MAX / 1000 + 15


def paced(folder, count=4, takes_s=2.0, **terms):
    world = TrainingWorld(folder, count, **({"length": 40, "rounds": 1_000, "minimum": 2} | terms))
    for member in world.members.values():
        member.learner.takes_s = takes_s
    return world


def contributes(org):
    return lambda job: job.training_round > 0 and org in job.current.candidates


@pytest.mark.tier("release")
async def test_a_member_rejoins_when_its_data_file_is_back(tmp_path):
    async with paced(tmp_path) as world:
        member = world.members["m3"]
        world.approve()
        await world.until(lambda job: job.training_round == 2)
        member.rows.error = MISSING
        await asyncio.sleep(30)
        assert member.engine.status()["failing_jobs"] == {world.id.hex(): MISSING}
        assert len(read_unused_rounds(world.bench.view, world.job, "m3")) >= 10
        assert read_unused_rounds(world.bench.view, world.job, "m0") == []

        member.rows.error = ""
        await world.until(contributes("m3"), 70)
        assert (member.engine.status()["failing_jobs"], member.engine.status()["trouble"]) == ({}, "")


@pytest.mark.parametrize(("count", "missing"), [(2, ["m1"]), (4, ["m1", "m2", "m3"])])
async def test_a_job_that_would_fail_without_a_missing_file_waits_for_it(tmp_path, count, missing):
    async with paced(tmp_path, count, rounds=3) as world:
        world.approve()
        await world.members["m1"].learner.began.wait()
        for org in missing:
            world.members[org].rows.error = MISSING
        await asyncio.sleep(40)
        assert list(awaited(world.job.current)) == missing
        assert world.members["m1"].engine.status()["failing_jobs"] == {world.id.hex(): MISSING}
        assert world.members["m1"].rows.reads < 12

        world.members["m1"].rows.error = ""
        await world.until(lambda job: not job.active, 70)
        await world.finished()


@pytest.mark.tier("release")
async def test_a_job_does_not_wait_for_a_missing_file_forever(tmp_path):
    async with paced(tmp_path, 2) as world:
        world.members["m1"].rows.error = MISSING
        world.approve()
        await world.until(lambda job: not job.active, DATA_WAIT_MS_MAX / 1000 + 5)
        assert world.job.state is JobState.FAILED


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("is_restart", "uses_cpu"), [(False, True), (True, False), in_release(False, False), in_release(True, True)]
)
async def test_a_slow_load_is_kept_and_delays_one_round_only(tmp_path, is_restart, uses_cpu):
    async with paced(tmp_path, takes_s=10) as world:
        slow = world.members["m0"]
        world.approve()
        if is_restart:
            await world.until(lambda job: job.training_round == 2)
            await slow.stop()
            slow.start()
        slow.learner.load_s, slow.learner.hangs, slow.learner.loads = SLOW_S + 30, not uses_cpu, 0
        await world.until(lambda job: job.absent, SLOW_S)
        dropped_in = world.job.training_round
        await asyncio.sleep(25)
        assert world.job.training_round >= dropped_in + 2
        assert STILL_LOADING in slow.engine.status()["notes"]
        assert slow.log.count(STILL_LOADING) == 1

        await world.until(lambda job: not job.absent, SLOW_S + 30)
        slow.learner.hangs = False
        await world.until(contributes("m0"))
        assert (slow.learner.loads, slow.engine.status()["notes"]) == (1, [])


@pytest.mark.tier("release")
@pytest.mark.parametrize(("slow", "minimum"), [(4, 2), (1, 4)])
async def test_a_job_that_would_fail_without_slow_members_waits_for_them(tmp_path, slow, minimum):
    async with paced(tmp_path, rounds=1, minimum=minimum) as world:
        for org in world.orgs[:slow]:
            world.members[org].learner.load_s = SLOW_S
        world.approve()
        await world.until(lambda job: not job.active, SLOW_S + 30)
        assert world.record(1).candidates == tuple(world.orgs)


@pytest.mark.tier("release")
async def test_a_load_that_hangs_is_stopped_reported_and_retried(tmp_path):
    async with paced(tmp_path, takes_s=100) as world:
        stuck = world.members["m0"]
        stuck.learner.load_s, stuck.learner.hangs = 1e6, True
        world.approve()
        await asyncio.sleep(2 * IDLE_S + 0.5)
        assert "used no CPU time" in stuck.engine.status()["failing_jobs"][world.id.hex()]

        stuck.learner.load_s, stuck.learner.hangs = 0, False
        await world.until(contributes("m0"), 250)


async def test_loading_stops_when_the_right_to_the_data_ends(tmp_path):
    async with paced(tmp_path) as world:
        slow = world.members["m0"]
        slow.learner.load_s, slow.learner.hangs = SLOW_S, True
        world.approve()
        await world.until(lambda job: job.training_round == 2)
        assert STILL_LOADING in slow.engine.status()["notes"]

        slow.rows.refusal = "the owner has revoked the grant"
        await world.until(lambda job: job.training_round == 4)
        assert STILL_LOADING not in slow.engine.status()["notes"]
        assert slow.learner.closed == [world.id]


@pytest.mark.parametrize(("takes_s", "reports"), [(0, []), (1, [True, False])])
async def test_only_a_load_that_takes_time_is_reported(takes_s, reports):
    reported = []
    loader = Loader(lambda job: None, SimpleNamespace(on_loading=lambda job, is_running: reported.append(is_running)))

    async def load():
        if takes_s:
            await asyncio.sleep(takes_s)
        return "rows"

    assert await loader.run(b"job", load) == "rows"
    assert (reported, loader.is_loading(b"job")) == (reports, False)


def test_short_steps_report_each_line_twice_a_second():
    reported, now = [], SimpleNamespace(mono_ms=0)
    watch = Watch(waiting=lambda line: reported.append((now.mono_ms, line)))
    watch = without_repeats(watch, SimpleNamespace(now=lambda: now))

    for now.mono_ms in range(0, 1000, 100):
        watch.waiting("loading")
        watch.waiting("computing")

    assert reported == [(0, "loading"), (0, "computing"), (500, "loading"), (500, "computing")]
