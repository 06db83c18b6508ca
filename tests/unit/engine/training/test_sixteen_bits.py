"""Jobs with `bits = 16` that are not rotated: plain ones, and secure ones from before protocol version 7."""

import asyncio
import json
from dataclasses import replace

import numpy as np
import pytest

from node.base.ml.normalization import BUFFER_SUFFIX, VARIANCE_SUFFIX
from node.base.ml.ports import LearnerError
from node.core.averaging.sum.masks import Masker
from node.core.permits import EgressPolicy
from node.engine.training.algorithms import algorithm_of
from node.learning.spec import modelfile
from node.learning.spec.recipe import canonical_json
from node.learning.spec.server_optimizers import term_of
from node.ledger.contracts.training import Aggregation, JobState, Phase, Rule
from tests.tools import scheduled_training
from tests.tools.scheduled_training import changes, forge_scales, has_wrapped, means, model_file, parameters, warnings
from tests.tools.server_optimizers import server_steps

pytestmark = [pytest.mark.virtual_time, pytest.mark.tier("ci")]

SECURE = Aggregation(secure=True, bits=16, max_update_billionths=4 * 10**9)
PLAIN = Aggregation(bits=16)


def running(folder, factors, aggregation=SECURE, *arguments, **terms):
    return scheduled_training.running(folder, factors, aggregation, *arguments, protocol=6, **terms)


def levels(file):
    return [byte % 16 for byte in modelfile.update_scales(file)]


async def test_a_running_job_keeps_its_encoding_after_the_vote(tmp_path):
    async with running(tmp_path, [1e-2] * 3) as world:
        await world.until(lambda job: job.training_round == 2)
        world.upgrade()
        file = await world.finished()

    assert levels(file) == [3, 3]
    assert np.abs(parameters(file) - sum(means(world))).max() < 2e-3


@pytest.mark.tier("release")
@pytest.mark.parametrize("aggregation", [SECURE, PLAIN], ids=["secure", "plain"])
async def test_a_round_is_fedavg_in_at_most_3_6_bytes_per_value(tmp_path, aggregation):
    length = 1_000_000
    async with running(tmp_path, [1.0], aggregation, {"weight": length}) as world:
        await world.until(lambda job: job.training_round == 1)
        await asyncio.sleep(0.05)
        world.sent.clear()
        model = parameters(await world.finished())

    assert np.abs(model - means(world)[0]).max() < (2e-3 if aggregation.secure else 5e-5)
    # Four members each add 0.9 units of 2^-13.
    assert (model - means(world)[0]).std() < 2.3e-4
    assert abs((model - means(world)[0]).mean()) < 1e-6
    assert 3.4 < max(world.sent.values()) / length <= 3.6


@pytest.mark.tier("release")
async def test_each_tensor_has_a_scale_that_halves_down_to_the_floor(tmp_path):
    sizes = {"frozen": 600, "large": 900, "late": 700, "scalar": 1, "small": 3_000}
    factors = [np.repeat([0, 1, 0.05 * (number > 10), 1e-4, 1e-4], list(sizes.values())) for number in range(1, 13)]

    async with running(tmp_path, factors, sizes=sizes) as world:
        await world.finished()
        files = [model_file(world, number) for number in range(13)]

    frozen, large, late, _, small = np.array(list(map(levels, files))).T
    assert small.tolist() == [*range(11), 10, 10]
    assert not frozen.any()
    assert not large.any()
    assert late.tolist() == [0] * 11 + [1, 1]
    errors = np.abs(parameters(files[12]) - parameters(files[11]) - means(world)[11])
    assert not parameters(files[12])[:600].any()
    assert errors[2_200:].max() < 3e-6
    assert np.abs(parameters(files[1]) - means(world)[0])[2_200] < 2e-6
    assert not any(has_wrapped(world, org) for org in world.orgs)


JUMP = [5e-5] * 10 + [0.05] * 3
"""The scale is at its floor when the updates grow a thousandfold."""


@pytest.mark.tier("release")
@pytest.mark.parametrize("growth", [[10, 100, 1000, 1000], [31, 1000, 1000]], ids=["in three rounds", "in two"])
async def test_a_thousandfold_warm_up_loses_nothing(tmp_path, growth):
    async with running(tmp_path, 1e-3 * np.array([1] * 10 + growth)) as world:
        model = parameters(await world.finished())
        assert not has_wrapped(world, "m0")

    assert np.abs(model - sum(means(world))).max() < 2e-3


@pytest.mark.tier("release")
async def test_cosine_annealing_with_warm_restarts_loses_nothing(tmp_path):
    factors = np.tile(0.05 * (1 + np.cos(np.pi * np.arange(20) / 20)), 2)[:23]
    async with running(tmp_path, factors) as world:
        await world.finished()
        assert not has_wrapped(world, "m0")

        assert factors[20] > 100 * factors[19]
        assert np.abs(changes(world, 21) - means(world)[20:]).max() < 1e-3


@pytest.mark.tier("release")
async def test_a_thousandfold_jump_discards_one_round_with_a_warning(tmp_path):
    async with running(tmp_path, JUMP) as world:
        await world.finished()
        steps = changes(world, 11)
        assert all("Round 11: The average update outgrew" in warnings(world, org) for org in world.orgs)

    # The last leaf has padding, and therefore 32 bits.
    assert not steps[0][:4_864].any()
    assert np.abs(steps[0] - means(world)[10])[4_864:].max() < 1e-5
    assert np.abs(steps[1:] - means(world)[11:]).max() < 2e-3
    assert sum("97% of the model (4,864 of 5,000 values)" in line for line in world.members["m0"].log) == 1


@pytest.mark.tier("release")
@pytest.mark.parametrize("phase", [Phase.REDUCING, Phase.CLOSING])
async def test_a_member_with_a_norm_limit_restarts_with_an_update_that_has_wrapped(tmp_path, phase):
    async with running(tmp_path, JUMP, norm_max=1.0, minimum=4) as world:
        killed = world.kill_at("m1", 11, phase)
        await world.until(lambda _: bool(killed))
        await killed[0]
        world.members["m1"].start()
        await world.finished()

        assert has_wrapped(world, "m1")


@pytest.mark.tier("release")
@pytest.mark.parametrize(("norm_max", "is_sent"), [(0.01, True), (0.001, False)])
async def test_a_stored_update_is_measured_without_its_rounding(tmp_path, norm_max, is_sent):
    async with running(tmp_path, [np.repeat([1.0, 1e-3], [10, 4_990])], norm_max=0.01) as world:
        killed = world.kill_at("m1", 1, Phase.REDUCING)
        await world.until(lambda _: bool(killed))
        await killed[0]
        world.members["m1"].egress = EgressPolicy(norm_max=norm_max)
        world.members["m1"].start()
        await world.until_done()

    assert ("m1" in world.record(1).candidates) == is_sent


@pytest.mark.tier("release")
async def test_buffers_and_batch_norm_statistics_are_as_precise_as_in_a_32_bit_job(tmp_path):
    statistics = {f"norm.running_mean{BUFFER_SUFFIX}": 600, f"norm.running_var{VARIANCE_SUFFIX}": 600}
    sizes, models = {"a": 2_000, f"ema{BUFFER_SUFFIX}": 300} | statistics | {"z": 2_000}, []
    for bits in (16, 32):
        async with running(tmp_path / str(bits), [1e-3], replace(SECURE, bits=bits), sizes) as world:
            models.append(parameters(await world.finished()))

    differences = np.abs(models[0] - models[1])
    assert differences[2_000:3_500].max() < 1e-8
    assert 1e-5 < differences.max() < 1e-3


@pytest.mark.tier("release")
@pytest.mark.parametrize("name", ["momentum", "adam"])
async def test_the_scale_follows_the_mean_and_not_the_server_optimizers_step(tmp_path, name):
    settings = {"server_learning_rate": 0.5, "beta_1": 0.9, "beta_2": 0.99, "tau": 0.1}
    options = {"server_optimizer": term_of("adam", settings)}
    if name == "momentum":
        options = {"aggregation": replace(SECURE, momentum_millionths=900_000)}

    async with running(tmp_path, [0.01] * 7, **options) as world:
        file = await world.finished()

    term = options.get("server_optimizer") or term_of("sgd", {"server_learning_rate": 1, "momentum": 0.9})
    assert np.abs(parameters(file) - sum(server_steps(term.name, term.values, means(world)))).max() < 6e-3
    assert levels(file) == [3, 3]


@pytest.mark.tier("release")
@pytest.mark.parametrize("rule", [Rule.MEDIAN, Rule.TRIMMED_MEAN])
async def test_a_huge_update_does_not_coarsen_a_robust_job(tmp_path, rule):
    async with running(tmp_path, [1e-3], replace(PLAIN, rule=rule, max_byzantine=1)) as world:
        world.members["m2"].learner.factors = [4.0]
        model = parameters(await world.finished())

    updates = [member.learner.update(1) for member in world.members.values()]
    assert np.abs(model - np.median(updates, axis=0)).max() < 2e-6


async def test_a_wrong_mask_fails_the_job(tmp_path):
    async with running(tmp_path, [1.0], sizes={"weight": 4_096}) as world:
        world.members["m2"].engine._secure.masker = lambda step, seed: Masker("m2", {"m2": bytes(32)})
        await world.until_done()

    assert world.job.state is JobState.FAILED
    assert any("fails its checksum" in line for line in world.members["m0"].log)


@pytest.mark.parametrize(
    ("scales", "why"),
    [(b"\x0b\x00", "from 0 to 10"), (b"\x00", "each of its 2"), (b"", "each of its 2")],
)
async def test_a_member_does_not_train_on_forged_scales(tmp_path, scales, why):
    async with running(tmp_path, [1e-3] * 2) as world:
        await forge_scales(world, lambda _number: scales)
        await world.until(lambda job: job.training_round == 2)
        await asyncio.sleep(20)

    assert any(why in line for line in world.members["m3"].log)
    assert "m3" not in {commitment.org for commitment in world.record(2).commitments}


async def test_forged_scales_do_not_separate_a_large_update_from_the_others(tmp_path):
    """m3's values alone exceed the ring. The round after has no new change, and shows nothing of them."""
    async with running(tmp_path, [1e-4, 1e-4, 0]) as world:
        await forge_scales(world, lambda number: b"\x0a\x0a" if number == 1 else None)
        world.members["m3"].learner.factors = [1e-4, 1.0, 0]
        await world.finished()
        steps = changes(world, 2)

    assert "m3" in world.record(2).candidates
    assert not steps[:, :4_864].any()


async def test_a_daemon_rejects_a_private_recipe_that_declares_no_cost(tmp_path):
    async with running(tmp_path, [1.0]) as world:
        recipe = canonical_json(json.loads(world.terms.recipe) | {"privacy": {"epsilon": 4, "rounds": 1}})
        id_, _ = world.bench.call("m0", *world.proposal(replace(world.terms, recipe=recipe), SECURE))
        world.id = id_

        with pytest.raises(LearnerError, match="private job cannot use bits = 16"):
            algorithm_of(world.job, world.members["m1"].learner)
