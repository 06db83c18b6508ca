"""Tree jobs with chained sums on real training engines, learners and ledger rules, in virtual time."""

import asyncio
import shutil
from itertools import permutations

import pytest

from node.base.codec import encode
from node.base.crypto import Ed25519Signer
from node.base.ml.ports import LearnerError
from node.core.permits import EgressPolicy
from node.engine.training.requests import ChainRequest
from node.learning.spec.modelfile import open_forest, open_model
from node.ledger.contracts.training import JobState, Stop
from tests.tools.tree_jobs import TreeWorld, trained_locally, tree_recipe
from tests.tools.variants import in_release, sample

pytestmark = [pytest.mark.virtual_time, pytest.mark.tier("ci")]

LONG = tree_recipe(n_estimators=40)
SHORT = tree_recipe(n_estimators=12)
"""For tests that need more than ten sums, but no checkpoint."""


def chained(folder, count, recipe=LONG, delay_s=0.001):
    world = TreeWorld(folder, count, recipe, chained=True)
    world.delay = lambda org: delay_s
    return world


def contributions(world, org):
    return world.members[org].learner.requests.count("contribute")


async def reaching(world, sums):
    """Start the job, and return when m0 has just computed its values for this sum."""
    reached = asyncio.Event()
    world.members["m0"].learner.on_request = lambda name: contributions(world, "m0") == sums and reached.set()
    world.approve()
    async with asyncio.timeout(60):
        await reached.wait()


async def failure(world):
    await world.until_done()
    assert (world.job.state, world.job.result) == (JobState.FAILED, None)
    return world.job.reason


async def assert_centralized(world):
    model = await world.finished()
    assert open_model(model)[1] == trained_locally(model, world.files)


@pytest.mark.parametrize("count", sample([1, 2, 3], 2))
async def test_the_model_file_and_the_number_of_sums_are_those_of_ledger_rounds(tmp_path, count):
    recipe, results = tree_recipe(n_estimators=6, held_out=True, early_stopping_rounds=1, learning_rate=1.0), []
    for is_chained in (False, True):
        async with TreeWorld(tmp_path / str(is_chained), count, recipe, chained=is_chained) as world:
            world.approve()
            model = await world.finished()
            metrics = list(world.members["m0"].engine.results.metrics(world.id).values())
            results.append((model, world.job.shown_round, metrics))

    assert results[0] == results[1]
    assert world.job.training_round == 1


@pytest.mark.tier("release")
async def test_a_sum_takes_two_one_way_delays_and_leaves_only_the_pin(tmp_path):
    async with chained(tmp_path, 3, delay_s=0.01) as world:
        loop, times = asyncio.get_running_loop(), []
        world.members["m0"].learner.on_request = lambda name: name == "contribute" and times.append(loop.time())
        world.approve()
        await assert_centralized(world)
        await asyncio.sleep(10)

        assert (world.job.training_round, world.job.sums) == (2, len(times))
        assert times[30] - times[10] == pytest.approx(20 * 2 * 0.01)
        assert [path.suffix for path in tmp_path.glob("*/inputs/*")] == []
        assert world.members["m0"].log == []


@pytest.mark.tier("release")
async def test_slow_sums_have_a_checkpoint_every_few_seconds(tmp_path):
    async with chained(tmp_path, 2, tree_recipe(n_estimators=4), delay_s=0.5) as world:
        world.approve()
        await world.until(lambda job: not job.active, 120)

        await assert_centralized(world)
        assert 2 <= world.job.training_round < world.job.sums


@pytest.mark.parametrize("sums", sample([1, 20, 32, 33], 33))
async def test_the_job_waits_for_a_member_that_restarts(tmp_path, sums):
    async with chained(tmp_path, 3) as world:
        await reaching(world, sums)
        await world.members["m1"].stop()
        await asyncio.sleep(30)
        assert world.members["m0"].engine.awaited(world.job) in (("m1",), ("m1", "m2"))

        world.members["m1"].start()

        await assert_centralized(world)


@pytest.mark.tier("release")
async def test_a_member_that_restarts_before_its_report_repeats_no_sum(tmp_path):
    async with chained(tmp_path, 3) as world:
        killed = []

        def kill_at_first_report(job):
            if job.checkpoint is not None and not killed:
                killed.append(next(org for org in world.orgs if org != job.current.haves[0].org))
                world.members[killed[0]].alive = False

        world.on_change = kill_at_first_report
        world.approve()
        await world.until(lambda job: bool(killed))
        await world.members[killed[0]].stop()
        world.members[killed[0]].start()

        await assert_centralized(world)
        assert contributions(world, killed[0]) == world.job.sums


@pytest.mark.tier("release")
async def test_one_relay_serves_more_streams_than_it_has_slots(tmp_path):
    async with chained(tmp_path, 6, tree_recipe(n_estimators=2)) as world:
        await reaching(world, 1)
        world.blocked = set(permutations(world.orgs[1:], 2))
        await world.members["m1"].stop()
        world.members["m1"].start()
        await world.until(lambda job: not job.active, 300)

        await assert_centralized(world)


async def test_a_member_cannot_disturb_or_read_a_stream_by_claiming_to_relay(tmp_path):
    async with chained(tmp_path, 3, SHORT) as world:
        await reaching(world, 10)
        forged = ChainRequest(world.id, 1, bytes(16), bytes(16), 1000, 100)
        chunks = [chunk async for chunk in world.members["m0"].server._served[forged.TAG].answer("m1", forged)]

        await assert_centralized(world)
        assert (len(chunks), contributions(world, "m0")) == (1, world.job.sums)


async def test_corrupt_messages_are_reported_and_repeated(tmp_path):
    def corrupt(sender, receiver, chunk):
        return chunk[:-1] + bytes([chunk[-1] ^ 1]) if sender == "m2" and len(chunk) > 100 else chunk

    async with chained(tmp_path, 3, SHORT) as world:
        await reaching(world, 10)
        intact, world.tamper = world.tamper, corrupt
        await asyncio.sleep(20)
        assert "a message from m2 was invalid" in world.members["m0"].engine.status()["notes"][0]
        assert len(world.members["m0"].log) <= 3

        world.tamper = intact

        await assert_centralized(world)


@pytest.mark.tier("release")
async def test_a_node_key_may_change_between_two_sums(tmp_path):
    async with chained(tmp_path, 3, SHORT) as world:
        await reaching(world, 10)
        world.members["m1"].node_key = Ed25519Signer(b"n" * 32)

        await assert_centralized(world)


@pytest.mark.parametrize("lost", ["*.log", "*-state-*"])
async def test_a_member_that_lost_its_log_or_state_leaves_without_sending(tmp_path, lost):
    async with chained(tmp_path, 2) as world:
        await reaching(world, 35)
        await world.members["m1"].stop()
        for file in (tmp_path / "m1" / "inputs").glob(lost):
            file.unlink()
        sent = world.sent["m1"]
        world.members["m1"].start()

        assert await failure(world) == "m1 left: input-lost"
        assert world.sent["m1"] == sent


@pytest.mark.tier("release")
async def test_the_job_waits_for_a_member_that_cannot_store_the_model(tmp_path):
    async with chained(tmp_path, 2, tree_recipe(n_estimators=4)) as world:
        await reaching(world, 3)
        folder = tmp_path / "m1" / "models" / world.id.hex()[:16]
        (folder / "round-1.safetensors").mkdir()
        await asyncio.sleep(30)
        assert world.job.active
        assert "disk error" in world.members["m1"].engine.status()["trouble"]

        shutil.rmtree(folder)
        await world.until(lambda job: not job.active, 600)

        await assert_centralized(world)


async def test_a_member_whose_values_change_in_a_repeat_does_not_send_them(tmp_path):
    async with chained(tmp_path, 2) as world:
        await reaching(world, 10)
        await world.members["m0"].stop()
        world.members["m1"].learner.tamper = lambda words: bytes([words[0] ^ 1]) + words[1:]
        world.members["m0"].start()

        assert await failure(world) == "m1 left: computation-failed"
        assert "would reveal the difference" in world.members["m1"].engine.status()["trouble"]


@pytest.mark.parametrize(
    ("tamper", "reasons"),
    [
        (lambda words: words[:-4], {"m1 left: computation-failed"}),
        (lambda words: b"\x7f" * len(words), {"m1 left: computation-failed"}),
        (lambda words: b"\0\0\xe0\xff" * (len(words) // 4), {"m0 left: unusable-sum", "m1 left: unusable-sum"}),
    ],
)
async def test_invalid_values_end_the_job(tmp_path, tamper, reasons):
    async with chained(tmp_path, 2) as world:
        await reaching(world, 10)
        world.members["m1"].learner.tamper = tamper

        assert await failure(world) in reasons


@pytest.mark.tier("release")
async def test_a_worker_that_dies_is_replaced(tmp_path):
    async with chained(tmp_path, 2, tree_recipe(n_estimators=4)) as world:
        learner = world.members["m1"].learner

        def die_every_fourth_time(name):
            if len(learner.requests) % 4 == 1:
                raise LearnerError("The training process was killed.")

        learner.on_request = die_every_fourth_time
        world.approve()

        await assert_centralized(world)


async def test_a_permission_that_ends_without_a_block_stops_the_next_sum(tmp_path):
    async with chained(tmp_path, 2) as world:
        await reaching(world, 10)
        world.members["m0"].rows.refusal = "The grant has expired."

        assert await failure(world) == "m0 left: data-permission-ended"
        assert contributions(world, "m0") == 10


async def test_a_member_leaves_and_serves_nothing_after_its_egress_policy_is_tightened(tmp_path):
    async with chained(tmp_path, 2) as world:
        await reaching(world, 10)
        await world.members["m1"].stop()
        world.members["m1"].egress, sent = EgressPolicy(allow_trees=False), world.sent["m1"]
        world.members["m1"].start()

        assert await failure(world) == "m1 left: egress-policy"
        assert world.sent["m1"] == sent


@pytest.mark.parametrize(("sums", "most"), [(15, 17), in_release(1, 10)])
async def test_a_stopped_job_ends_with_the_trees_so_far(tmp_path, sums, most):
    async with chained(tmp_path, 3) as world:
        await reaching(world, sums)
        world.take("m0", "stop", encode(Stop(world.id)))
        await world.until_done()

        assert (world.job.state, world.job.reason) == (JobState.DONE, "stopped by its proposer")
        (model,) = set((await world.models()).values())
        assert open_forest(model)[1].rounds >= 1
        assert sums < world.job.sums <= most
