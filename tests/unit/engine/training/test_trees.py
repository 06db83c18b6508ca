"""Tree jobs on real training engines, learners and ledger rules, in virtual time."""

import asyncio
import errno
import hashlib
import json
from dataclasses import replace

import numpy as np
import pytest

from node.base.codec import encode
from node.base.ml.ports import LearnerError
from node.core.permits import EgressPolicy
from node.engine.training.algorithms import algorithm_of
from node.engine.training.boosting_log import BoostingLog
from node.engine.training.egress import job_violations
from node.engine.training.files import TrainingFiles
from node.engine.training.starts import stage_start
from node.learning.spec.modelfile import open_forest, open_model, start_of
from node.ledger.contracts.training import JobState, Leave, Phase, Stop
from tests.tools.tree_jobs import HEADER, TreeWorld, trained_locally, tree_recipe, tree_rows

pytestmark = [pytest.mark.virtual_time, pytest.mark.tier("ci")]

LONG = tree_recipe(n_estimators=30)
LAST = 9
"""The last sum of the default job."""
DEAD = "The training process was killed."


def first_only(*cases):
    """The other cases are in the release tier."""
    values = [case if isinstance(case, tuple) else (case,) for case in cases]
    return [pytest.param(*case, marks=[pytest.mark.tier("release")] if at else []) for at, case in enumerate(values)]


async def reaching(world, number):
    world.delay = lambda org: 0.001
    world.approve()
    await world.until(lambda job: job.training_round >= number)


async def failure(world):
    await world.until_done()
    assert (world.job.state, world.job.result) == (JobState.FAILED, None)
    return world.job.reason


def stored_files(world):
    files = (path for member in world.members.values() for path in member.folder.rglob("*") if path.is_file())
    return sorted({path.name for path in files} - {"data.csv"})


def assert_centralized(world, model, start=None):
    assert open_model(model)[1] == trained_locally(model, world.files, start)


@pytest.mark.parametrize("task", first_only("binary", "regression", "classes"))
async def test_four_masked_members_grow_the_same_trees_as_one_member_with_their_rows(tmp_path, task):
    recipe = tree_recipe(task, n_estimators=4)
    async with TreeWorld(tmp_path / "four", 4, recipe) as world:
        world.approve()
        federated = await world.finished()
        assert world.job.aggregation.secure
    async with TreeWorld(tmp_path / "one", 1, recipe) as world:
        world.files[0].write_text(HEADER + "".join(tree_rows(seed) for seed in (2, 0, 3, 1)))
        world.approve()
        pooled = await world.finished()

    assert open_model(federated)[1] == open_model(pooled)[1]
    assert open_forest(federated)[1].rounds == 4
    assert all(len(tree.left) > 1 for tree in open_forest(federated)[1].trees)


@pytest.mark.tier("release")
@pytest.mark.parametrize("count", first_only(2, 3))
async def test_files_and_log_lines_do_not_grow_with_the_rounds(tmp_path, count):
    async with TreeWorld(tmp_path, count, tree_recipe(n_estimators=15, held_out=True)) as world:
        most = []
        world.on_change = lambda job: most.append(len(list((tmp_path / "m0" / "inputs").iterdir())))
        await reaching(world, 1)
        await world.finished()
        await asyncio.sleep(10)

        last = f"round-{world.job.training_round}.safetensors"
        assert stored_files(world) == ["boosting-metrics.jsonl", "boosting.json", "figures.json", last]
        assert max(most) < 20
        assert world.members["m0"].log == []


@pytest.mark.parametrize("task", first_only("two_classes", "binary", "regression", "classes"))
async def test_each_member_has_its_own_metrics_when_the_job_is_done(tmp_path, task):
    async with TreeWorld(tmp_path, 1, tree_recipe(task, n_estimators=11, held_out=True, learning_rate=0.5)) as world:
        world.approve()
        await world.until_done()

        for member in world.members.values():
            ((number, final),) = member.engine.results.metrics(world.id).items()
            during = BoostingLog(member.folder / "models", world.id).evaluations()
            assert (number, list(during)) == (world.job.result.training_round, [5, 10])
            assert during[10].rows == final.rows
            assert min(during[10].headline, final.headline) > 0.7


@pytest.mark.parametrize(
    ("number", "phase"),
    first_only(
        (7, Phase.REDUCING),
        (0, Phase.PREPARING),
        (1, Phase.COMMITTING),
        (3, Phase.REDUCING),
        (7, Phase.CLOSING),
        (LAST, Phase.CLOSING),
    ),
)
async def test_the_job_waits_for_a_member_that_restarts(tmp_path, number, phase):
    async with TreeWorld(tmp_path, 3) as world:
        killed = world.kill_at("m1", number, phase)
        world.approve()
        await world.until(lambda job: bool(killed))
        await asyncio.sleep(30)
        assert world.job.active
        assert "No connection to m1" in world.members["m0"].engine.status()["notes"][-1]

        await world.members["m1"].learner.close(world.id)
        world.members["m1"].start()

        assert_centralized(world, await world.finished())
        assert world.job.training_round == LAST


@pytest.mark.tier("release")
@pytest.mark.parametrize(("count", "phase"), first_only((3, Phase.REDUCING), (3, Phase.CLOSING), (2, Phase.REDUCING)))
async def test_sums_shrink_to_the_bins_that_exist_also_after_a_restart(tmp_path, count, phase):
    async with TreeWorld(tmp_path, count, tree_recipe(n_estimators=2, max_depth=6, max_bin=256)) as world:
        sizes, killed = [], world.kill_at("m1", 6, phase)
        world.tamper = lambda sender, receiver, chunk: sizes.append(len(chunk)) or chunk
        world.approve()
        await world.until(lambda job: bool(killed))
        await asyncio.sleep(5)
        world.members["m1"].start()

        assert_centralized(world, await world.finished())
        assert 0 < max(sizes) < 3 * world.job.length / count / 2


@pytest.mark.tier("release")
async def test_a_worker_that_dies_is_replaced(tmp_path):
    async with TreeWorld(tmp_path, 2) as world:
        learner = world.members["m1"].learner

        def die_every_fourth_time(name):
            if len(learner.requests) % 4 == 1:
                raise LearnerError(DEAD)

        learner.on_request = die_every_fourth_time
        world.approve()

        assert_centralized(world, await world.finished())


async def test_a_member_whose_worker_always_dies_leaves_and_keeps_the_error_to_itself(tmp_path):
    def die(name):
        raise LearnerError(DEAD)

    async with TreeWorld(tmp_path, 2) as world:
        await reaching(world, 3)
        world.members["m1"].learner.on_request = die

        assert await failure(world) == "m1 left: computation-failed"
        assert world.members["m1"].engine.status()["trouble"] == DEAD
        await asyncio.sleep(10)
        assert stored_files(world) == ["boosting.json"]


@pytest.mark.parametrize(
    "tamper", [lambda words: words[:-4], lambda words: words + bytes(4), lambda words: b"\x7f" * len(words)]
)
async def test_an_invalid_reply_of_the_worker_is_never_sent(tmp_path, tamper):
    async with TreeWorld(tmp_path, 2) as world:
        world.members["m1"].learner.tamper = tamper
        world.approve()

        assert await failure(world) == "m1 left: computation-failed"
        assert "m1" not in [commitment.org for commitment in world.record(1).commitments]


@pytest.mark.parametrize("method", first_only("write_update", "write_state", "write_model", "write_chunks"))
async def test_the_job_waits_for_a_member_with_a_full_disk(tmp_path, monkeypatch, method):
    write = getattr(TrainingFiles, method)

    def write_unless_full(store, *arguments):
        if store.models.parent.name == "m1":
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(store, *arguments)

    async with TreeWorld(tmp_path, 2) as world:
        await reaching(world, 2)
        with monkeypatch.context() as patch:
            patch.setattr(TrainingFiles, method, write_unless_full)
            await asyncio.sleep(30)
        assert world.job.active
        assert "No space left" in world.members["m1"].engine.status()["trouble"]
        assert len(world.members["m1"].log) == 1

        await world.until(lambda job: not job.active, 600)

        assert_centralized(world, await world.finished())
        assert world.members["m1"].engine.status()["trouble"] == ""


@pytest.mark.parametrize("count", first_only(2, 3))
async def test_a_member_that_lost_its_state_leaves(tmp_path, count):
    async with TreeWorld(tmp_path, count, LONG) as world:
        await reaching(world, 4)
        await world.members["m1"].stop()
        for file in (tmp_path / "m1" / "inputs").glob("*-state-*"):
            file.unlink()
        world.members["m1"].start()

        assert await failure(world) == "m1 left: input-lost"


async def test_a_member_that_was_down_when_the_job_failed_deletes_its_states(tmp_path):
    async with TreeWorld(tmp_path, 2, LONG) as world:
        await reaching(world, 4)
        await world.members["m1"].stop()
        world.take("m0", "leave", encode(Leave(world.id, "We need the machine for 2 days.")))
        assert await failure(world) == "m0 left: We need the machine for 2 days."

        world.members["m1"].start()
        await asyncio.sleep(10)

        assert stored_files(world) == ["boosting.json"]


async def test_a_member_leaves_when_its_permission_for_the_data_ends(tmp_path):
    async with TreeWorld(tmp_path, 2, LONG) as world:
        await reaching(world, 4)
        world.members["m1"].rows.refusal = "The grant was revoked."

        assert await failure(world) == "m1 left: data-permission-ended"
        assert world.job.training_round <= 5


async def test_a_member_leaves_and_serves_nothing_after_its_egress_policy_is_tightened(tmp_path):
    async with TreeWorld(tmp_path, 2, LONG) as world:
        await reaching(world, 4)
        await world.members["m1"].stop()
        world.members["m1"].egress, sent = EgressPolicy(allow_trees=False), world.sent["m1"]
        world.members["m1"].start()

        assert await failure(world) == "m1 left: egress-policy"
        assert world.sent["m1"] == sent


@pytest.mark.parametrize(
    ("policy", "violated"),
    [
        ({}, None),
        ({"allow_trees": False}, "allow_trees"),
        ({"k_min": 5}, "k_min"),
        ({"k_min": 5, "allow_trees": True}, None),
        ({"norm_max": 100.0, "allow_trees": True}, "norm_max"),
        ({"epsilon_max": 100.0, "allow_trees": True}, "epsilon_max"),
        ({"unit": "patient_id", "allow_trees": True}, "unit"),
        ({"require_secure": True}, "require_secure"),
        ({"contributors_min": 3}, "contributors_min"),
        ({"values_max": 10}, "values_max"),
        ({"values_max": 10**6, "contributors_min": 2, "allow_open_columns": False}, None),
    ],
)
async def test_every_egress_setting_applies_to_a_proposed_tree_job(tmp_path, policy, violated):
    async with TreeWorld(tmp_path, 2) as world:
        violations = job_violations(EgressPolicy(**policy), world.job)

    assert [line.split()[0] for line in violations] == ([f"egress.{violated}"] if violated else [])


@pytest.mark.tier("release")
@pytest.mark.parametrize("number", first_only(12, 2))
async def test_a_stopped_job_ends_with_the_trees_so_far(tmp_path, number):
    async with TreeWorld(tmp_path, 2, LONG) as world:
        await reaching(world, number)
        world.take("m0", "stop", encode(Stop(world.id)))
        await world.until_done()

        assert (world.job.state, world.job.reason) == (JobState.DONE, "stopped by its proposer")
        (model,) = set((await world.models()).values())
        assert 1 <= open_forest(model)[1].rounds < 12


async def test_abandoning_ends_a_job_that_waits_for_a_member(tmp_path):
    async with TreeWorld(tmp_path, 2, LONG) as world:
        await reaching(world, 2)
        await world.members["m1"].stop()
        world.take("m0", "stop", encode(Stop(world.id)))
        await asyncio.sleep(10)
        assert "To end it without a model" in world.members["m0"].engine.status()["notes"][0]

        world.take("m0", "abandon", encode(Stop(world.id)))

        assert await failure(world) == "stopped by its proposer, who did not wait for a model"


async def test_only_the_final_model_can_be_restored_from_peers(tmp_path):
    async with TreeWorld(tmp_path, 2) as world:
        world.approve()
        model, results = await world.finished(), world.members["m1"].engine.results
        await results.remove(world.id, world.job.training_round)

        restored = await results.restore(world.job, world.job.training_round, world.job.model)

        assert restored.read_bytes() == model
        with pytest.raises(LearnerError, match="only one model"):
            await results.restore(world.job, 2, world.record(2).model)


async def test_state_digests_are_salted(tmp_path):
    digests = set()
    for name in "ab":
        async with TreeWorld(tmp_path / name, 2) as world:
            await reaching(world, 2)
            digests.add(world.record(1).model)

    assert len(digests) == 2


def continuing(folder, start, task="binary"):
    reference = {"sha256": hashlib.sha256(start).hexdigest(), "values": start_of(start).values}
    world = TreeWorld(folder, 2, {**tree_recipe(task, n_estimators=3), "start": reference})
    stage_start(folder / "m0" / "models", start)
    return world


async def first_model(folder):
    async with TreeWorld(folder, 1) as world:
        world.approve()
        return await world.finished()


@pytest.mark.tier("release")
async def test_a_job_continues_from_its_proposers_model(tmp_path):
    start = await first_model(tmp_path / "first")

    async with continuing(tmp_path, start) as world:
        world.approve()
        model = await world.finished()

        assert (open_forest(model)[1].inherited, open_forest(model)[1].rounds) == (4, 7)
        assert_centralized(world, model, start)


@pytest.mark.parametrize("fault", first_only("garbage", "truncated", "another-task"))
async def test_an_invalid_start_forest_fails_the_job_before_any_histogram(tmp_path, fault):
    start = await first_model(tmp_path / "first")
    start = {"truncated": start[:-8], "garbage": start[:-200] + b"\xff" * 200, "another-task": start}[fault]

    async with continuing(tmp_path, start, "regression" if fault == "another-task" else "binary") as world:
        world.approve()
        await failure(world)

        assert world.job.training_round == 0
        assert not any("contribute" in member.learner.requests for member in world.members.values())


@pytest.mark.parametrize(
    ("terms", "message"), [({"exact": False}, "need an exact job"), ({"rounds": 3}, "allow only 3")]
)
async def test_terms_from_a_modified_client_are_rejected_before_any_data_is_read(tmp_path, terms, message):
    async with TreeWorld(tmp_path, 3, **terms) as world:
        with pytest.raises(LearnerError, match=message):
            algorithm_of(world.job, world.members["m0"].learner)

        world.approve()
        await asyncio.sleep(10)

        assert [member.learner.requests for member in world.members.values()] == [[], [], []]


async def test_a_study_a_false_length_and_a_false_algorithm_are_rejected(tmp_path):
    async with TreeWorld(tmp_path, 2) as world:
        await reaching(world, 2)
        job, learner = world.job, world.members["m0"].learner
        await world.members["m0"].stop()
        file = max((tmp_path / "m0" / "inputs").glob("*-state-*"))
        state = algorithm_of(job, learner).open(world.members["m0"].engine._store.read_sealed(file.name))

    with pytest.raises(LearnerError, match="A study cannot"):
        algorithm_of(replace(job, options=replace(job.options, study=bytes(32), signed_keys=True)), learner)
    with pytest.raises(LearnerError, match="but the ledger says"):
        algorithm_of(replace(job, length=job.length + 1), learner).layout(state)
    for extra in ({"algorithm": "fedavg"}, {"algorithm": "trees", "model": {"kind": "logistic"}}):
        recipe = json.dumps(LONG | extra).encode()
        with pytest.raises(LearnerError):
            algorithm_of(replace(job, terms=replace(job.terms, recipe=recipe)), learner)


async def test_a_peer_that_serves_corrupt_histograms_ends_the_job(tmp_path):
    async with TreeWorld(tmp_path, 3, LONG) as world:
        await reaching(world, 3)
        world.tamper = lambda sender, receiver, chunk: chunk[:-1] + bytes([chunk[-1] ^ 1]) if sender == "m2" else chunk

        assert await failure(world) in ("m0 left: received-corrupt-data", "m1 left: received-corrupt-data")


async def test_a_peer_that_withholds_its_histograms_stalls_the_job_without_a_smaller_sum(tmp_path):
    async with TreeWorld(tmp_path, 3) as world:
        world.blocked = {("m0", "m2"), ("m1", "m2")}
        world.approve()
        await asyncio.sleep(10)
        assert (world.job.active, world.job.training_round) == (True, 0)

        world.blocked.clear()

        assert_centralized(world, await world.finished())


@pytest.mark.parametrize(("first", "seed"), first_only((8, 1), (8, 0), (1, 0), (1, 1), (3, 0), (3, 1)))
async def test_a_peer_that_contributes_noise_never_crashes_or_stalls_the_others(tmp_path, first, seed):
    def noise(words):
        if world.job.training_round < first:
            return words
        return rng.integers(-seed * 2**21, 2**21, len(words) // 4).astype("<i4").tobytes()

    async with TreeWorld(tmp_path, 2) as world:
        rng, world.members["m1"].learner.tamper = np.random.default_rng(seed), noise
        world.approve()
        await world.until_done()

        assert world.job.state is JobState.DONE or world.job.reason.endswith("left: unusable-sum")
