"""Members that vanish, leave, restart, come late or lag behind stop nobody who trains, and find their way back."""

import asyncio
import random

import pytest

from node.base.codec import encode
from node.base.ml.ports import LearnerError
from node.base.ports import Writes
from node.base.types import Height, MemberSet, OrgId
from node.engine.training.files import MODELS_KEPT
from node.ledger.contracts.training import Leave, Phase
from tests.tools.training import TrainingWorld
from tests.tools.variants import sample

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

PHASES = [
    (0, Phase.PREPARING),
    (1, Phase.COMMITTING),
    (1, Phase.REDUCING),
    (1, Phase.CLOSING),
    (2, Phase.REDUCING),
]


@pytest.mark.parametrize("victim", sample(range(4), 0))
@pytest.mark.parametrize(("number", "phase"), PHASES)
async def test_a_member_that_vanishes_in_any_phase_stops_nobody(tmp_path, victim, number, phase):
    async with TrainingWorld(tmp_path, 4) as world:
        org = world.orgs[victim]
        killed = world.kill_at(org, number, phase)
        world.approve()
        await world.finished()
        assert killed
        others = tuple(one for one in world.orgs if one != org)
        assert world.record(2).candidates == others
        assert world.record(1).candidates == (tuple(world.orgs) if (number, phase) >= (1, Phase.CLOSING) else others)


@pytest.mark.tier("release")
@pytest.mark.parametrize(("number", "phase"), PHASES)
async def test_a_member_that_vanishes_delays_the_job_by_one_deadline(tmp_path, number, phase):
    async with TrainingWorld(tmp_path, 4, progress_deadline_ms=60_000) as world:
        killed = world.kill_at(world.orgs[1], number, phase)
        started_s = asyncio.get_running_loop().time()
        world.approve()
        async with asyncio.timeout(600):
            while world.job.active or world.job.result is None:  # noqa: ASYNC110
                await asyncio.sleep(1)

        assert killed
        assert asyncio.get_running_loop().time() - started_s < 60 + 10


async def test_a_member_that_vanishes_while_the_last_model_is_judged_comes_back_to_the_result(tmp_path):
    async with TrainingWorld(tmp_path, 4) as world:
        for member in world.members.values():
            member.learner.areas = [0.5, 0.9, 0.7]
        killed = world.kill_at(world.orgs[3], 3, Phase.COMMITTING)
        world.approve()
        await world.until_done()
        assert killed
        assert (world.job.reason, world.job.training_round, world.job.result.training_round) == ("", 2, 1)
        back = world.members[world.orgs[3]]
        back.start()
        async with asyncio.timeout(30):
            while back.engine.results.result_path(world.job) is None:  # noqa: ASYNC110 files give no event
                await asyncio.sleep(0.01)


async def test_nobody_says_anything_more_of_a_job_that_failed(tmp_path):
    async with TrainingWorld(tmp_path, 4, minimum=4) as world:
        world.kill_at(world.orgs[3], 1, Phase.REDUCING)
        world.approve()
        await world.until_done()
        assert world.job.reason.startswith("3 contributors are left")
        await asyncio.sleep(2 * world.terms.progress_deadline_ms / 1_000)
        # Who called the last one late, or missed its leaves, a moment after the others may have been refused.
        assert len(world.rejected) <= 3


async def test_a_member_that_gave_its_statistics_to_some_alone_stops_nobody(tmp_path):
    async with TrainingWorld(tmp_path, 4) as world:
        m0, m1, m2, gone = world.orgs
        world.blocked.add((m2, gone))
        given = set()

        def vanish_once_two_have_it(sender, receiver, chunk):
            if sender == gone and world.job.current.phase is Phase.PREPARING:
                given.add(receiver)
                world.members[gone].alive = given != {m0, m1}
            return chunk

        world.tamper = vanish_once_two_have_it
        world.approve()
        await world.finished()
        assert world.record(0).candidates == tuple(world.orgs)
        assert world.record(2).candidates == (m0, m1, m2)


@pytest.mark.parametrize(("count", "lacking"), [(4, 0), (4, 1), (4, 2), (7, 3)])
async def test_a_member_that_vanishes_after_its_report_while_one_lacks_its_leaves_stops_nobody(
    tmp_path, count, lacking
):
    async with TrainingWorld(tmp_path, count, rounds=1, progress_deadline_ms=5_000) as world:
        *others, gone = world.orgs
        learner = world.members[others[lacking]].learner
        learner.takes_s = 0.1
        world.approve()
        # A link that failed earlier would be avoided through a relay.
        await learner.began.wait()
        world.swallowing.add((others[lacking], gone))
        await world.until(lambda job: sum(range_.root is not None for range_ in job.current.ranges) == count - 1)
        await world.members[gone].stop()
        async with asyncio.timeout(9):
            await world.until(lambda job: job.absent)
        assert world.record(1).candidates == tuple(others)
        await world.finished()


@pytest.mark.tier("release")
async def test_a_training_round_waits_for_two_that_vanish_with_their_sums_and_goes_on_when_they_are_back(tmp_path):
    async with TrainingWorld(tmp_path, 7, rounds=1) as world:
        gone = [world.members[world.orgs[at]] for at in (2, 5)]
        world.delay = lambda org: 0.01
        world.approve()
        await world.until(lambda job: job.phase is Phase.CLOSING)
        for member in gone:
            await member.stop()
        await asyncio.sleep(10)
        assert world.job.phase is Phase.CLOSING
        for member in gone:
            member.start()
        await world.finished()
        assert world.record(1).candidates == tuple(world.orgs)


async def test_a_result_whose_reducer_has_no_link_is_made_again_long_before_the_deadline(tmp_path):
    deadline_s = 20
    async with TrainingWorld(tmp_path, 4, rounds=1, progress_deadline_ms=1_000 * deadline_s) as world:
        killed = world.kill_at(world.orgs[1], 1, Phase.CLOSING)
        world.approve()
        async with asyncio.timeout(deadline_s / 2):
            await world.finished()
        assert killed
        assert world.record(1).candidates == tuple(world.orgs)
        notes = [note for member in world.members.values() for note in member.log]
        assert len(notes) < 60, "a fault that repeats itself is told once"


@pytest.mark.tier("release")
@pytest.mark.parametrize(("number", "phase"), [(0, Phase.COMMITTING), *PHASES])
async def test_a_participant_that_leaves_the_network_in_any_phase_does_not_stop_the_others(tmp_path, number, phase):
    async with TrainingWorld(tmp_path, 3) as world:
        m0, m1, gone = world.orgs
        killed = world.kill_at(gone, number, phase)
        if (number, phase) == (0, Phase.COMMITTING):
            await world.members[gone].stop()
            killed.append(None)
        world.approve()
        await world.until(lambda job: bool(killed))
        # All three are the quorum of three: only that it is no member any more lets the others go on.
        world.bench.members = MemberSet(tuple(one for one in world.bench.members.members if one.org != gone))
        for org in (m0, m1):
            world.members[org].engine.on_block(Height(1), Writes(((b"membership/standing", b""),), ()))
        await world.finished()
        assert world.record(2).candidates == (m0, m1)


@pytest.mark.tier("release")
@pytest.mark.parametrize(("number", "phase"), PHASES)
async def test_a_participant_that_leaves_the_job_in_any_phase_does_not_stop_the_others(tmp_path, number, phase):
    async with TrainingWorld(tmp_path, 3, rounds=3) as world:
        m0, m1, gone = world.orgs

        def leave(job):
            if (job.training_round, job.current.phase) == (number, phase) and not job.left_out:
                world.take(gone, "leave", encode(Leave(world.id, "the study is over")))

        world.on_change = leave
        world.approve()
        await world.finished()
        assert world.record(3).candidates == (m0, m1)
        assert world.members[gone].engine.results.result_path(world.job) is None
        # It was asked for nothing more that the ledger refuses.
        assert not [one for one in world.rejected if one[0] == gone and one[1] in ("present", "leave")]


async def test_a_member_that_left_keeps_its_models_and_is_told_that_it_gets_no_later_ones(tmp_path):
    async with TrainingWorld(tmp_path, 3, length=600, rounds=MODELS_KEPT + 4) as world:
        engine = world.members["m2"].engine
        world.approve()
        await world.until(lambda job: job.training_round == 3)
        world.take("m2", "leave", encode(Leave(world.id, "")))
        await world.finished()

        assert await engine.results.restore(world.job, 2, world.record(2).model) == engine.results.path_of(world.id, 2)
        with pytest.raises(LearnerError, match="this member left the job before round"):
            await engine.results.restore(world.job, world.terms.rounds, world.job.model)


async def test_a_member_that_is_silent_from_the_start_is_left_out(tmp_path):
    async with TrainingWorld(tmp_path, 4) as world:
        await world.members[OrgId("m2")].stop()
        world.approve()
        await world.finished()
        assert world.record(0).candidates == ("m0", "m1", "m3")


@pytest.mark.parametrize(
    ("number", "phase"),
    [(0, Phase.PREPARING), (1, Phase.COMMITTING), (1, Phase.REDUCING), (1, Phase.CLOSING), (2, Phase.REDUCING)],
)
async def test_a_member_that_restarts_in_any_phase_goes_on_where_the_ledger_stands(tmp_path, number, phase):
    async with TrainingWorld(tmp_path, 4, rounds=3, progress_deadline_ms=5_000) as world:
        org = world.orgs[1]
        killed = world.kill_at(org, number, phase)
        world.approve()
        await world.until(lambda job: bool(killed))
        await killed[0]
        world.members[org].start()
        await world.finished()
        # It was back before anybody's deadline: nobody dropped it, and it did not commit to a second update.
        assert [world.record(at).candidates for at in range(1, 4)] == [tuple(world.orgs)] * 3


async def test_a_hanging_training_process_holds_the_others_for_a_few_deadlines(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1) as world:
        hanging, *others = world.orgs
        world.members[hanging].learner.hangs = True
        world.members[hanging].learner.gate.clear()
        world.approve()
        async with asyncio.timeout(8 * world.terms.progress_deadline_ms / 1_000):
            await world.finished()
        assert world.record(1).candidates == tuple(others)


async def test_a_late_member_comes_back_and_joins_the_next_training_round(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=3) as world:
        org = world.orgs[3]
        killed = world.kill_at(org, 1, Phase.COMMITTING)
        world.members[OrgId("m0")].learner.gate.clear()
        world.approve()
        await world.until(lambda job: bool(killed))
        await world.until(lambda job: org in job.absent)
        world.members[org].start()
        await world.until(lambda job: not job.absent)
        world.members[OrgId("m0")].learner.gate.set()
        await world.finished()
        assert world.record(1).candidates == ("m0", "m1", "m2")
        assert world.record(2).candidates == tuple(world.orgs)
        assert world.record(3).candidates == tuple(world.orgs)


async def test_a_member_that_is_back_after_the_end_fetches_the_model(tmp_path):
    async with TrainingWorld(tmp_path, 4) as world:
        org = world.orgs[3]
        killed = world.kill_at(org, 1, Phase.COMMITTING)
        world.approve()
        await world.until_done()
        await killed[0]
        world.members[org].start()
        assert org in await world.models()
        await world.finished()


async def test_a_member_whose_disk_was_full_after_the_end_gets_the_model_once_there_is_room(tmp_path):
    async with TrainingWorld(tmp_path, 4) as world:
        member = world.members[world.orgs[3]]
        killed = world.kill_at(member.org, 1, Phase.COMMITTING)
        world.approve()
        await world.until_done()
        await killed[0]
        place = member.folder / "models" / world.id.hex()[:16]
        place.rename(place.with_name("aside"))
        place.write_bytes(b"no room for a folder")
        member.start()
        async with asyncio.timeout(30):
            while not any("cannot store the model" in line for line in member.log):  # noqa: ASYNC110 a log gives no event
                await asyncio.sleep(0.1)
        place.unlink()
        assert member.org in await world.models()


async def test_a_member_that_is_behind_waits_for_the_next_block_but_not_for_ever(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1, progress_deadline_ms=5_000) as world:
        world.members[OrgId("m3")].behind = True
        world.approve()
        await world.finished()
        for number in (0, 1):
            assert world.record(number).commitments[-1].org == "m3"
        assert world.record(1).candidates == tuple(world.orgs)


@pytest.mark.tier("release")
async def test_many_training_rounds_with_members_that_come_and_go(tmp_path):
    order = random.Random(1)
    async with TrainingWorld(tmp_path, 4, rounds=20, length=500) as world:
        gone = []

        def one_vanishes(job):
            # At a random moment of every third training round one member vanishes; it is started again at once.
            if not gone and job.training_round % 3 == 1 and order.random() < 0.1:
                gone.append(order.choice(world.orgs))
                world.members[gone[0]].alive = False

        world.on_change = one_vanishes
        world.approve()
        while world.job.active:
            await world.until(lambda job: bool(gone) or not job.active)
            for org in list(gone):
                await world.members[org].stop()
                world.members[org].start()
                gone.clear()
        await world.finished()
        assert world.job.training_round == 20
