"""Secure jobs of 12 or 16 bits, on real engines with real model files. The oracle is FedAvg in float64."""

import asyncio
from collections import Counter
from dataclasses import replace

import numpy as np
import pytest

from node.base.ml.normalization import BUFFER_SUFFIX, VARIANCE_SUFFIX
from node.core.averaging.sum.masks import Masker
from node.core.permits import EgressPolicy
from node.engine.training.discards import discard_warnings
from node.learning.spec import modelfile
from node.learning.spec.server_optimizers import term_of
from node.ledger.contracts.training import Aggregation, JobState, Phase
from tests.tools.scheduled_training import (
    changes,
    forge_scales,
    has_wrapped,
    means,
    model_file,
    parameters,
    running,
    warnings,
)
from tests.tools.server_optimizers import server_steps
from tests.tools.variants import in_release

pytestmark = [pytest.mark.virtual_time, pytest.mark.tier("ci")]

TWELVE = Aggregation(secure=True, bits=12, max_update_billionths=4 * 10**9)
STEP = [1e-4, 1e-4, 1e-2, 1e-2, 1e-2]
"""The learning rate grows a hundredfold in round 3."""
IN_BLOCKS = np.r_[:2_816, 3_072:4_864]
"""The other values of the two tensors share a leaf with a boundary or with padding."""


def relative_errors(world, first=1):
    exact = np.array(means(world)[first - 1 :])
    return np.linalg.norm(changes(world, first) - exact, axis=1) / np.linalg.norm(exact, axis=1)


@pytest.mark.parametrize(("bits", "bytes_max", "error_max"), [(12, 2.7, 0.045), in_release(16, 3.6, 0.003)])
async def test_rounds_after_the_first_are_narrow(tmp_path, bits, bytes_max, error_max):
    length = 1 << 19
    sent = Counter()

    def count(server, peer, request, chunk):
        if getattr(request, "training_round", None) == 2:
            sent[server] += len(chunk)

    async with running(tmp_path, [1e-2, 1e-2], replace(TWELVE, bits=bits), {"weight": length}) as world:
        world.on_served = count
        await world.finished()
        first, second = relative_errors(world)

    assert first < 1e-3
    assert second < error_max
    assert bytes_max - 0.1 < max(sent.values()) / length <= bytes_max


async def test_a_discard_in_the_last_round_is_shown_although_the_ledger_lacks_it(tmp_path):
    async with running(tmp_path, STEP[:3], TWELVE) as world:
        await world.finished()
        status = world.members[world.orgs[0]].engine.status()

        (warning,) = discard_warnings(world.bench.view, world.job, status)

        assert "Round 3: The average update outgrew" in warning
        assert discard_warnings(world.bench.view, world.job, {"worked_on": None}) == []


async def test_a_hundredfold_step_discards_one_round_and_tells_everyone(tmp_path):
    async with running(tmp_path, STEP, TWELVE) as world:
        await world.finished()
        discarded, errors = changes(world, 3)[0], relative_errors(world, 4)
        for org in world.orgs:
            assert "WARNING: Round 3: The average update outgrew its 12-bit range" in warnings(world, org)
            assert "92% of the model (4,608 of 5,000 values)" in warnings(world, org)
            status = world.members[org].engine.status()
            assert discard_warnings(world.bench.view, world.job, status) == status["notes"]
            assert discard_warnings(world.bench.view, world.job, {"worked_on": None}) == status["notes"]

    assert np.flatnonzero(discarded == 0).tolist() == IN_BLOCKS.tolist()
    assert errors[0] < 1e-3 < errors[1] < 0.05
    assert [world.record(number).commitments[0].clipped for number in range(1, 6)] == [0, 0, 0, 4_608, 0]
    assert [member.learner.trainings for member in world.members.values()] == [5] * 4


@pytest.mark.tier("release")
async def test_a_thousandfold_warm_up_and_a_decay_lose_nothing(tmp_path):
    factors = 1e-4 * np.array([1, 10, 100, 1000, 800, 640, 500])
    async with running(tmp_path, factors, TWELVE) as world:
        await world.finished()

        assert not has_wrapped(world, "m0")
        assert relative_errors(world).max() < 0.06


async def test_frozen_tensors_and_buffers_get_no_noise(tmp_path):
    statistics = {f"norm.running_mean{BUFFER_SUFFIX}": 600, f"norm.running_var{VARIANCE_SUFFIX}": 600}
    sizes = {"a": 2_000, f"ema{BUFFER_SUFFIX}": 600, "frozen": 1_000} | statistics | {"z": 2_000}
    factor = np.repeat([1e-3, 1e-3, 0, 1e-3, 1e-3, 1e-3], list(sizes.values()))
    models = []
    for bits in (12, 32):
        async with running(tmp_path / str(bits), [factor] * 2, replace(TWELVE, bits=bits), sizes) as world:
            models.append(parameters(await world.finished()))

    differences = np.abs(models[0] - models[1])
    assert not models[0][2_600:3_600].any()
    assert differences[2_000:4_800].max() < 1e-8
    assert 1e-5 < differences.max() < 1e-4


@pytest.mark.tier("release")
async def test_levels_follow_the_mean_and_not_the_server_optimizers_step(tmp_path):
    term = term_of("adam", {"server_learning_rate": 0.5, "beta_1": 0.9, "beta_2": 0.99, "tau": 0.1})
    async with running(tmp_path, [0.01] * 5, TWELVE, server_optimizer=term) as world:
        model = parameters(await world.finished())

    exact = sum(server_steps(term.name, term.values, means(world)))
    assert np.linalg.norm(model - exact) < 0.03 * np.linalg.norm(exact)


@pytest.mark.parametrize(("norm_max", "is_sent"), [(1.0, True), (0.9, False)])
async def test_a_stored_update_whose_values_have_wrapped_keeps_its_norm(tmp_path, norm_max, is_sent):
    async with running(tmp_path, [1e-4, 1.0], TWELVE, norm_max=1.0) as world:
        killed = world.kill_at("m1", 2, Phase.REDUCING)
        await world.until(lambda _: bool(killed))
        await killed[0]
        world.members["m1"].egress = EgressPolicy(norm_max=norm_max)
        world.members["m1"].start()
        await world.until_done()

    assert ("m1" in world.record(2).candidates) == is_sent
    assert world.members["m1"].learner.trainings == 2


async def test_a_wrong_mask_in_a_narrow_round_fails_the_job(tmp_path):
    async with running(tmp_path, [1.0] * 2, TWELVE, {"weight": 4_096}) as world:
        secure = world.members["m2"].engine._secure
        honest = secure.masker
        wrong = Masker("m2", {"m2": bytes(32)})
        secure.masker = lambda step, seed: wrong if step.record.training_round == 2 else honest(step, seed)
        await world.until_done()

    assert world.job.state is JobState.FAILED
    assert any("fails its checksum" in line for line in world.members["m0"].log)


@pytest.mark.parametrize("scales", [b"\xf9" * 18, in_release(b"")], ids=["too high", "none"])
async def test_a_member_does_not_train_on_invalid_levels(tmp_path, scales):
    async with running(tmp_path, [1e-3] * 2, TWELVE) as world:
        await forge_scales(world, lambda _number: scales)
        await world.until(lambda job: job.training_round == 2)
        await asyncio.sleep(20)

    assert any("valid level for each of its 18 blocks" in line for line in world.members["m3"].log)
    assert "m3" not in {commitment.org for commitment in world.record(2).commitments}


async def test_forged_levels_do_not_separate_a_large_update_from_the_others(tmp_path):
    """m3's values alone exceed the range. The round after has no new change, and shows nothing of them."""
    async with running(tmp_path, [1e-4, 1e-4, 0], TWELVE) as world:
        await forge_scales(world, lambda number: b"\x01" * 18 if number == 1 else None)
        world.members["m3"].learner.factors = [1e-4, 1.0, 0]
        await world.finished()
        steps = changes(world, 2)
        assert modelfile.update_scales(model_file(world, 1, "m3")) == b"\x01" * 18

    assert "m3" in world.record(2).candidates
    assert not steps[:, IN_BLOCKS].any()
