"""Rounds close without a member that exceeds the job's time limit. Time is virtual."""

import asyncio
import json
from contextlib import aclosing

import pytest

from node.base.codec import decode, encode
from node.base.messages import has_code
from node.engine.exchange.requests import Ask
from node.engine.training.late_members import LATE_CODE
from node.engine.training.missed_rounds import missed_round_notes
from node.engine.training.requests import ResultRequest
from node.learning.spec.job import JobSpec
from node.learning.spec.time_limit import TimeLimit
from node.ledger.contracts.training import JobState, Late, Phase
from node.ledger.contracts.training.protected_store import round_format
from tests.tools.secure_world import assert_weighted_mean, secure_world
from tests.tools.training import TrainingWorld
from tests.tools.variants import in_release
from tests.unit.engine.training.test_rotation import EIGHT, relative_errors, running

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

LIMIT_S = 10
RECIPE = json.dumps({"time_limit": {"seconds": LIMIT_S}}).encode()
TERMS = {"length": 40, "recipe": RECIPE, "progress_deadline_ms": 5_000}


def start(world, *seconds):
    """Approve the job, with this training time for each member."""
    for member, takes_s in zip(world.members.values(), seconds, strict=True):
        member.learner.takes_s = takes_s
    world.approve()


async def seconds_until_done(world):
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    await world.until(lambda job: not job.active, 1_000)
    return loop.time() - began_s


def notes(world, offline=()):
    return missed_round_notes(world.bench.view, world.job, offline)


def late_notes(world, offline=()):
    return [note for note in notes(world, offline) if has_code(note, LATE_CODE)]


def record_endings(learner):
    """The returned list says for each training whether it was `finished` or `cancelled`."""
    endings, train = [], learner.train

    async def recorded(*arguments):
        try:
            trained = await train(*arguments)
        except asyncio.CancelledError:
            endings.append("cancelled")
            raise
        endings.append("finished")
        return trained

    learner.train = recorded
    return endings


def stall_sums(server, victims):
    """Make a reducer send its sums to these members only just before they would give up."""
    serve = server.serve

    async def stalling(peer, request):
        async with aclosing(serve(peer, request)) as answer:
            async for chunk in answer:
                if peer in victims and decode(Ask, request).kind == ResultRequest.TAG:
                    await asyncio.sleep(4)
                yield chunk

    server.serve = stalling


async def test_a_secure_round_closes_at_the_limit_with_the_mean_of_the_others(tmp_path):
    async with secure_world(tmp_path, **TERMS) as world:
        start(world, 4, 4, 4, 60)

        assert LIMIT_S <= await seconds_until_done(world) < LIMIT_S + 2
        assert world.record(1).candidates == ("m0", "m1", "m2")
        await assert_weighted_mean(world)
        assert "did not finish within the job's time limit of 10 s" in notes(world)[0]


@pytest.mark.parametrize(
    ("minimum", "seconds", "contributors", "round_s"),
    [
        (3, (1, 1, 1, 9), 4, 9),
        (3, (1, 1, 25, 60), 3, 25),
        (2, (1, 1, 60, 60), 2, LIMIT_S),
        (1, (1, 60), 1, LIMIT_S),
        (2, (1, 60), 2, 60),
    ],
    ids=["in time", "waits for the minimum", "two late", "a pair", "all needed"],
)
async def test_a_round_needs_both_the_limit_and_the_minimum(tmp_path, minimum, seconds, contributors, round_s):
    async with TrainingWorld(tmp_path, len(seconds), rounds=1, minimum=minimum, **TERMS) as world:
        start(world, *seconds)

        assert round_s <= await seconds_until_done(world) < round_s + 2
        assert world.job.state is JobState.DONE
        assert world.record(1).candidates == tuple(world.orgs[:contributors])
        assert not any(member.engine.failures.of(world.job) for member in world.members.values())


@pytest.mark.tier("release")
async def test_loading_in_round_0_has_no_limit(tmp_path):
    async with secure_world(tmp_path, **TERMS) as world:
        world.members["m3"].learner.load_s = 60
        start(world, 1, 1, 1, 1)

        await seconds_until_done(world)

        assert world.record(0).candidates == world.record(1).candidates == tuple(world.orgs)


async def test_a_member_that_is_late_once_keeps_its_worker_and_contributes_again(tmp_path):
    async with secure_world(tmp_path, rounds=3, **TERMS) as world:
        world.delay = lambda _org: 0.01
        learner = world.members["m3"].learner
        endings = record_endings(learner)
        start(world, 4, 4, 4, 13)
        await learner.began.wait()
        await asyncio.sleep(1)
        learner.takes_s = 4

        await seconds_until_done(world)

        assert ["m3" in world.record(number).candidates for number in (1, 2, 3)] == [False, True, True]
        assert endings == ["finished"] * 3
        await assert_weighted_mean(world)
        assert not late_notes(world)


@pytest.mark.tier("release")
async def test_training_that_hangs_after_its_round_is_still_stopped(tmp_path):
    async with secure_world(tmp_path, rounds=20, **TERMS) as world:
        learner = world.members["m3"].learner
        endings = record_endings(learner)
        learner.hangs = True
        learner.gate.clear()
        start(world, 4, 4, 4, 4)

        await world.until(lambda job: job.training_round == 5, 100)

        assert endings[0] == "cancelled"


async def test_training_that_outlasts_its_round_stops_with_the_permission(tmp_path):
    async with secure_world(tmp_path, rounds=20, **TERMS) as world:
        member = world.members["m3"]
        endings = record_endings(member.learner)
        start(world, 4, 4, 4, 500)
        await world.until(lambda job: job.training_round == 2)
        assert not endings

        member.rows.refusal = "the grant has ended"
        await world.until(lambda job: job.training_round == 3)

        assert endings == ["cancelled"]


async def test_a_member_that_is_always_late_is_named_once(tmp_path):
    async with secure_world(tmp_path, rounds=6, **TERMS) as world:
        world.delay = lambda _org: 0.01
        start(world, 4, 4, 4, 30)
        await world.until(lambda job: job.training_round == 5, 100)
        during = notes(world)

        await seconds_until_done(world)

        assert notes(world) == during
        assert [note.startswith("m3 has been late in every round since round 1,") for note in during] == [True]


@pytest.mark.tier("release")
async def test_an_offline_member_is_not_called_late(tmp_path):
    async with secure_world(tmp_path, rounds=6, **TERMS) as world:
        world.kill_at("m3", 1, Phase.COMMITTING)
        start(world, 4, 4, 4, 4)

        await seconds_until_done(world)

        assert not late_notes(world)


@pytest.mark.parametrize(("limit_s", "is_named"), [(1, True), in_release(3_600, False)])
async def test_with_steps_min_nobody_is_dropped_and_the_slowest_is_named(tmp_path, limit_s, is_named):
    # In this world, each transaction advances the ledger's clock by a second.
    recipe = json.dumps({"time_limit": {"seconds": limit_s, "steps_min": 5}}).encode()
    async with secure_world(tmp_path, rounds=4, **TERMS | {"recipe": recipe}) as world:
        start(world, 0, 3, 0, 0)

        await seconds_until_done(world)

        assert all(world.record(number).candidates == tuple(world.orgs) for number in range(1, 5))
        expected = ["m1 has finished last in every round since round 1"] * is_named
        assert [note.partition(",")[0] for note in notes(world)] == expected


@pytest.mark.tier("release")
async def test_a_restart_keeps_the_update_and_the_round_still_closes(tmp_path):
    async with secure_world(tmp_path, **TERMS) as world:
        start(world, 4, 4, 4, 60)
        await world.until(lambda job: job.training_round == 1 and len(job.current.commitments) == 3)

        await world.members["m0"].stop()
        world.members["m0"].start()

        assert await seconds_until_done(world) < LIMIT_S + 2
        assert world.members["m0"].learner.trainings == 1
        await assert_weighted_mean(world)


async def test_hostile_members_cannot_close_a_round_before_the_limit(tmp_path):
    async with secure_world(tmp_path, 7, minimum=5, **TERMS) as world:
        start(world, 0, 0, 0, 1, 1, 9, 9)
        await world.until(lambda job: job.training_round == 1 and len(job.current.commitments) == 5)

        for hostile in world.orgs[:3]:
            for victim in world.orgs[5:]:
                world.take(hostile, "late", encode(Late(world.id, 1, Phase.COMMITTING, 0, victim)))
        await seconds_until_done(world)

        assert world.record(1).candidates == tuple(world.orgs)


async def test_a_member_that_finishes_and_then_withholds_gets_no_smaller_sum(tmp_path):
    async with secure_world(tmp_path, **TERMS) as world:
        final = set()
        world.on_change = lambda job: job.phase is Phase.CLOSING and final.add(job.current.candidates)
        start(world, 0, 4, 4, 30)
        await world.until(lambda job: job.training_round == 1)
        world.blocked = {(org, "m0") for org in world.orgs}

        await seconds_until_done(world)

        assert final == {("m1", "m2", "m3")}
        assert world.job.state is JobState.DONE


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("recipe", "victims", "contributors"),
    [(RECIPE, ["m3"], 3), (RECIPE, ["m2", "m3"], 4), (b"{}", ["m3"], 4)],
    ids=["one victim", "the round opens only with a quorum", "no limit"],
)
async def test_a_reducer_that_stalls_its_sum_can_make_fewer_than_a_third_late(tmp_path, recipe, victims, contributors):
    async with secure_world(tmp_path, rounds=2, **TERMS | {"recipe": recipe}) as world:
        stall_sums(world.members["m0"].server, victims)
        start(world, 8, 8, 8, 8)

        await seconds_until_done(world)

        assert len(world.record(2).candidates) == contributors


async def test_the_slowest_member_of_a_narrow_job_is_named_although_it_commits_first(tmp_path, monkeypatch):
    monkeypatch.setattr(JobSpec, "time_limit", TimeLimit(seconds=1, steps_min=5))
    async with running(tmp_path, [1e-2] * 4, EIGHT) as world:
        world.delay = lambda org: 0.0 if org == "m1" else 0.01
        world.members["m1"].learner.takes_s = 3

        await world.finished()

        assert world.record(2).commitments[0].org == "m1"
        assert [note.partition(" in every")[0] for note in late_notes(world)] == ["m1 has finished last"]


async def test_a_narrow_round_has_full_width_without_a_late_member(tmp_path, monkeypatch):
    monkeypatch.setattr(JobSpec, "cutoff_ms", 1_000 * LIMIT_S)
    async with running(tmp_path, [1e-2, 1e-2], EIGHT, progress_deadline_ms=5_000) as world:
        world.delay = lambda _org: 0.01
        late = world.members["m3"].learner
        late.takes_s = LIMIT_S + 3
        await world.until(lambda job: job.training_round == 1 and "m3" in job.current.dropped)
        late.takes_s = 0

        await world.finished()

        assert [len(world.record(number).candidates) for number in (1, 2)] == [3, 4]
        assert [bool(round_format(world.bench.view, world.id, number).levels) for number in (1, 2)] == [False, True]
        assert max(relative_errors(world)) < 0.05
        assert not [call for call in world.rejected if call[:2] == ("m3", "measure")], "its peaks stay secret"
