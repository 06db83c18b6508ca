"""Members train in one process: full participation, any model size, blocked links, traffic, trouble of their own."""

import asyncio

import numpy as np
import pytest

from node.base.codec import encode
from node.base.types import Digest, Height, OrgId
from node.core.averaging.fedavg import flat
from node.core.averaging.sum import Layout
from node.core.permits import EgressPolicy
from node.ledger.contracts.training import (
    Approve,
    Phase,
    Refuse,
    Start,
    Stop,
)
from node.ledger.contracts.training.leaves import LEAF_VALUES
from node.ledger.memory import MemoryState
from tests.tools.averaging import SEED, encode_update, reduced, result_of, sums_in
from tests.tools.training import TrainingWorld, open_model
from tests.tools.variants import sample

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]


def parameters_of(world, file):
    return flat(open_model(file)[1]).astype(np.float64)


@pytest.mark.parametrize("length", [41, 5_000])
async def test_all_members_end_with_the_weighted_mean_and_equal_bytes(tmp_path, length):
    async with TrainingWorld(tmp_path, 4, rounds=1, length=length) as world:
        world.approve({"m0": 500, "m1": 200, "m2": 100, "m3": 100})
        file = await world.finished()
        weights = world.job.weights
        updates = [world.members[org].learner.update(1).astype(np.float64) for org in world.orgs]
        mean = sum(w * u for w, u in zip(weights, updates, strict=True)) / sum(weights)
        step = 2.0 ** (world.record(1).exponent - 21)
        assert np.abs(parameters_of(world, file) - mean).max() <= step
        assert world.record(1).candidates == tuple(world.orgs)
        # A quorum of equal reports ends a phase; the last one comes too late, which is no fault.
        assert {method for _, method, _ in world.rejected} <= {"prepared", "have"}


async def test_several_training_rounds_run_without_anybody_conducting_them(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=4) as world:
        world.approve()
        await world.finished()
        assert [world.record(number).candidates for number in range(1, 5)] == [tuple(world.orgs)] * 4
        assert {member.learner.trainings for member in world.members.values()} == {4}
        # The scale follows the updates, which halve each time.
        assert world.record(4).exponent < world.record(1).exponent


async def test_a_job_proposed_with_the_legacy_method_finishes(tmp_path):
    async with TrainingWorld(tmp_path, 4) as world:
        world.id, _ = world.bench.call("m0", "propose", world.terms)
        world.approve()

        await world.finished()

        assert world.record(2).candidates == tuple(world.orgs)


class CountedState(MemoryState):
    """Counts how often all jobs are read."""

    def __init__(self):
        super().__init__()
        self.scans = 0

    def scan(self, prefix):
        self.scans += prefix == b"training/job/"
        return super().scan(prefix)


async def test_a_block_costs_nothing_for_jobs_that_it_did_not_change(tmp_path):
    world = TrainingWorld(tmp_path, 4)
    world.bench.state = CountedState()
    world.bench.upgrade()
    for member in world.members.values():
        member.state = CountedState()
    async with world:
        world.approve()
        await world.finished()
        assert world.bench.state.scans == 0
        assert [member.state.scans for member in world.members.values()] == [0] * 4  # not even as they begin


async def test_a_job_that_ends_before_it_begins_leaves_no_learner_behind(tmp_path):
    async with TrainingWorld(tmp_path, 2) as world:
        await asyncio.sleep(0)  # all have begun
        world.take(world.orgs[1], "refuse", encode(Refuse(world.id, "")))
        for _ in range(5):
            await asyncio.sleep(0)
        assert [member.learner.closed for member in world.members.values()] == [[world.id]] * 2


async def test_a_job_that_is_stopped_in_the_queue_leaves_no_learner_behind(tmp_path):
    async with TrainingWorld(tmp_path, 2) as world:
        learner = world.members["m1"].learner
        learner.gate.clear()
        world.approve()
        await learner.began.wait()
        world.id, _ = world.bench.call("m0", *world.proposal(world.terms))
        world.approve()
        await asyncio.sleep(0.1)
        world.take("m0", "stop", encode(Stop(world.id)))
        await asyncio.sleep(0.1)

        assert learner.closed == [world.id]


async def test_an_early_start_closes_the_learner_of_a_member_that_it_removes(tmp_path):
    async with TrainingWorld(tmp_path, 3) as world:
        await asyncio.sleep(0)
        world.id, _ = world.bench.call("m0", *world.proposal(world.terms, start_with=2))
        for org in ("m0", "m1"):
            world.take(org, "approve", encode(Approve(world.id, Digest(bytes(32)), 100)))
        world.take("m0", "start", encode(Start(world.id)))
        await asyncio.sleep(1)

        assert world.id in world.members["m2"].learner.closed


@pytest.mark.parametrize("length", [1, 200, 256, 257, 600, 1025])
async def test_models_smaller_than_one_leaf_per_member_work(tmp_path, length):
    async with TrainingWorld(tmp_path, 4, rounds=1, length=length) as world:
        world.approve()
        assert parameters_of(world, await world.finished()).size == length


@pytest.mark.parametrize("length", [4, 40, 600, 1025])
async def test_nobody_sums_a_small_model_alone_and_so_sees_all_updates_whole(tmp_path, length):
    async with TrainingWorld(tmp_path, 4, rounds=1, length=length) as world:
        world.approve()
        await world.finished()
        shares = [range_.stop - range_.start for range_ in world.record(1).ranges]
        assert min(shares) > 0


async def test_a_small_models_sums_cannot_be_guessed_by_their_roots(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1, length=4) as world:
        world.approve()
        await world.finished()
        record, base = world.record(1), np.zeros(4, np.float32)
        layout, models = Layout(4, width=1), [world.members[org].learner.update(1) for org in world.orgs]
        updates = [encode_update(layout, base, new, record.exponent, SEED).update for new in models]
        total = sums_in(reduced(updates, world.job.weights)).reshape(4, LEAF_VALUES)
        unpadded = total * (np.arange(LEAF_VALUES) == 0)
        guessed = [result_of(leaf, leaf_hash=world.job.options.leaf_hash).root for leaf in (*total, *unpadded)]
        assert not set(guessed) & {range_.root for range_ in record.ranges}


async def test_no_update_stays_on_a_members_disk_once_the_job_has_ended(tmp_path):
    async with TrainingWorld(tmp_path, 2, rounds=1) as world:
        world.approve()
        await world.finished()
        async with asyncio.timeout(10):
            while list(tmp_path.glob("*/inputs/*")):  # noqa: ASYNC110 files give no event
                await asyncio.sleep(0.01)


async def test_no_scale_that_a_job_asks_for_makes_an_update_longer_than_its_member_allows(tmp_path):
    # In steps of a quarter, three values of a little more than an eighth would each be rounded up to one.
    world = TrainingWorld(tmp_path, 1, rounds=1, length=4, exponent=19)
    world.members[OrgId("m0")].egress = EgressPolicy(norm_max=0.3)
    async with world:
        world.approve()
        assert np.linalg.norm(parameters_of(world, await world.finished())) <= 0.3


@pytest.mark.tier("release")
@pytest.mark.parametrize("count", [1, 2, 3, 5])
async def test_other_numbers_of_members_work(tmp_path, count):
    async with TrainingWorld(tmp_path, count) as world:
        world.approve()
        await world.finished()


async def train_with_a_bad_link(folder, kind, asker, asked):
    async with TrainingWorld(folder, 4, rounds=1, progress_deadline_ms=6_000) as world:
        getattr(world, kind).add((world.orgs[asker], world.orgs[asked]))
        world.approve()
        await world.finished()
        assert world.record(1).candidates == tuple(world.orgs)
        assert world.record(1).attempt == 0


@pytest.mark.parametrize("kind", ["blocked", "swallowing"])
@pytest.mark.parametrize("asker", sample(range(4), 0))
async def test_any_one_blocked_link_drops_nobody(tmp_path, kind, asker):
    async with asyncio.TaskGroup() as group:
        for asked in range(4):
            if asker != asked:
                group.create_task(train_with_a_bad_link(tmp_path / f"{asker}{asked}", kind, asker, asked))


async def test_slow_training_with_heartbeats_is_not_late(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=1, progress_deadline_ms=1_500) as world:
        world.members[OrgId("m1")].learner.gate.clear()
        asyncio.get_running_loop().call_later(2.5, world.members[OrgId("m1")].learner.gate.set)
        world.approve()
        await world.finished()
        assert world.record(1).candidates == tuple(world.orgs)


async def test_a_member_whose_training_fails_gives_up_at_once_in_words(tmp_path):
    async with TrainingWorld(tmp_path, 4, progress_deadline_ms=60_000) as world:
        world.members[OrgId("m1")].learner.error = "the column age has no numbers"
        world.approve()
        await world.finished()
        assert world.record(1).candidates == ("m0", "m2", "m3")
        assert any("the column age has no numbers" in line for line in world.members[OrgId("m1")].log)
        assert world.members[OrgId("m1")].engine.status()["worked_on"] == world.id.hex()


async def test_a_member_whose_disk_was_full_makes_the_new_model_once_there_is_room(tmp_path):
    async with TrainingWorld(tmp_path, 3, rounds=1, minimum=3) as world:
        member = world.members[OrgId("m1")]
        models = member.folder / "models"
        aside = models.with_name("aside")

        def fill(job):
            if job.current.training_round == 1 and job.current.phase is Phase.CLOSING and not aside.exists():
                models.rename(aside)
                models.write_bytes(b"no room for a folder")

        world.on_change = fill
        world.approve()
        async with asyncio.timeout(30):
            while not any("disk error" in line for line in member.log):  # noqa: ASYNC110 a log gives no event
                await asyncio.sleep(0.1)
        models.unlink()
        aside.rename(models)
        # All three are required: without its word the others could only wait.
        await world.finished()
        assert member.engine.status()["trouble"] == ""


async def test_data_that_nobody_can_prepare_fails_the_job_in_words(tmp_path):
    async with TrainingWorld(tmp_path, 4, recipe=b"impossible") as world:
        world.approve()
        await world.until_done()
        assert world.job.reason == "the data cannot be prepared: see the members' logs"
        assert any("nobody has the column age" in line for line in world.members["m0"].log)


@pytest.mark.tier("release")
@pytest.mark.parametrize("count", [4, 7])
async def test_traffic_per_member_stays_near_the_butterfly(tmp_path, count):
    length = 262_144
    async with TrainingWorld(tmp_path, count, rounds=1, length=length, progress_deadline_ms=10_000) as world:
        world.approve()
        await world.finished()
        most = 1.1 * 2 * (count - 1) / count * 4 * length
        assert max(world.sent.values()) <= most
        assert max(world.received.values()) <= most
        assert min(world.sent.values()) > 0.8 * most / 1.1


async def test_whoever_may_not_use_its_rows_any_more_stops_at_once_and_ends_the_process_that_holds_them(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=2, progress_deadline_ms=20_000) as world:
        member = world.members[OrgId("m1")]
        member.learner.gate.clear()
        world.approve()
        await member.learner.began.wait()
        member.rows.refusal = "the owner has revoked the grant"
        member.engine.on_block(Height(1), None)
        # Nobody waits a deadline: it says itself that it gives up.
        await world.finished()

        assert [("m1" in world.record(number).candidates) for number in (1, 2)] == [False, False]
        assert member.learner.trainings == 1
        assert (member.learner.closed[0], member.rows.released[0]) == (world.id, world.id)
        assert any("revoked" in line for line in member.log)


async def test_every_member_ends_with_the_best_model_and_keeps_its_own_figures(tmp_path):
    async with TrainingWorld(tmp_path, 4, rounds=7) as world:
        for member in world.members.values():
            member.learner.areas = [0.5, 0.8, 0.7, 0.7, 0.7, 0.7, 0.7, 0.76]
        world.approve()
        await world.until_done()
        best = world.job.result
        assert (world.job.training_round, best.training_round) == (7, 1)
        async with asyncio.timeout(30):
            for member in world.members.values():
                while member.engine.results.result_path(world.job) is None:  # noqa: ASYNC110 files give no event
                    await asyncio.sleep(0.01)
        assert [judged.auc for judged in world.members[OrgId("m0")].engine.results.metrics(world.id).values()][
            -1
        ] == 0.76
        assert {member.learner.trainings for member in world.members.values()} == {7}
