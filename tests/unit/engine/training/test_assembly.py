"""A model has the same bits whether it is computed at the end or on arrival, in recycled memory or on disk."""

import asyncio
import errno
import re
from dataclasses import replace

import numpy as np
import pytest

from node.base import byte_progress
from node.engine.training.algorithms.model_advance import ModelAdvance
from node.engine.training.assembly import Assembly
from node.learning.spec.server_optimizers import term_of
from node.ledger.contracts.training import Aggregation, Phase
from node.ledger.contracts.training.aggregation import Rule
from tests.tools.large_models import STALE, as_large_model
from tests.tools.pooled_world import SECURE, PooledWorld
from tests.tools.training import TrainingWorld, open_model

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

LENGTH = 30_001
PLAIN = Aggregation(bits=24)
TERMS = {
    "plain": {"aggregation": PLAIN},
    "median": {"aggregation": replace(PLAIN, rule=Rule.MEDIAN, max_byzantine=1)},
    "momentum": {"aggregation": replace(SECURE, momentum_millionths=500_000)},
    "pooled-12-bit-adam": {"aggregation": replace(SECURE, bits=12), "server_optimizer": term_of("adam", {"tau": 0.1})},
}


def world_of(folder, name):
    folder.mkdir(exist_ok=True)
    if name.startswith("pooled"):
        world = PooledWorld(folder, [0.1, 0.2, 0.3], length=LENGTH, **TERMS[name])
    else:
        world = TrainingWorld(folder, 4, length=LENGTH, minimum=4, **TERMS[name])
    for seed, member in enumerate(world.members.values()):
        member.entropy = np.random.default_rng(seed)
    return world


async def train(folder, name):
    served = []
    async with world_of(folder, name) as world:
        world.on_served = lambda server, peer, request, chunk: served.append(bytes(chunk))
        world.approve()
        model = await world.finished()
    files = [path.read_bytes() for path in folder.rglob("round-*")]
    assert served
    assert not any(STALE in content for content in [*served, *files])
    return model


@pytest.mark.parametrize("name", TERMS)
async def test_large_models_have_the_same_bits_and_no_stale_byte_reaches_a_peer_or_a_file(tmp_path, name):
    expected = await train(tmp_path / "small", name)

    with as_large_model():
        assert await train(tmp_path / "memory", name) == expected
    with as_large_model(on_disk=True):
        assert await train(tmp_path / "disk", name) == expected


async def test_chunks_are_applied_before_the_last_sum_arrives(tmp_path, monkeypatch):
    finish, applied = Assembly.finish, []

    def observed(assembly, *arguments):
        applied.append(len(assembly._attempt.total.require_complete()))
        return finish(assembly, *arguments)

    monkeypatch.setattr(Assembly, "finish", observed)
    with as_large_model():
        await train(tmp_path, "plain")

    assert applied == [16] * 8


@pytest.mark.tier("release")
@pytest.mark.parametrize("name", ["plain", "pooled-12-bit-adam"])
async def test_an_error_halfway_restarts_the_assembly_and_leaves_no_draft(tmp_path, monkeypatch, name):
    expected = await train(tmp_path / "small", name)
    add, calls, kept = ModelAdvance.add, [], []

    def failing(advance, chunk):
        add(advance, chunk)
        calls.append(chunk.start)
        if len(calls) == 3:
            kept.append(advance)  # As the error's traceback does until the next garbage collection.
            raise OSError(errno.EIO, "I/O error")

    monkeypatch.setattr(ModelAdvance, "add", failing)
    with as_large_model():
        assert await train(tmp_path / "large", name) == expected

    assert kept
    assert not list(tmp_path.rglob(".round-*"))


@pytest.mark.tier("release")
@pytest.mark.parametrize("phase", [Phase.REDUCING, Phase.CLOSING])
async def test_a_spooled_secure_round_survives_a_restart(tmp_path, phase):
    with as_large_model(on_disk=True):
        async with TrainingWorld(tmp_path, 3, length=LENGTH, rounds=1, minimum=3, aggregation=SECURE) as world:
            world.members["m1"].chunk_s = 0.05
            world.approve()
            await world.until(lambda job: (job.training_round, job.phase) == (1, phase))
            await asyncio.sleep(0.12)
            await world.members["m1"].stop()
            world.members["m1"].start()
            _, parameters = open_model(await world.finished())

    expected = np.mean([member.learner.update(1) for member in world.members.values()], axis=0)
    np.testing.assert_allclose(np.frombuffer(parameters, "<f4"), expected, atol=2e-6)


@pytest.mark.tier("release")
async def test_peers_hear_how_many_bytes_have_arrived(tmp_path, monkeypatch):
    monkeypatch.setattr(byte_progress, "SHOWN_BYTES_MIN", 1)
    monkeypatch.setattr(byte_progress, "_MB", 1_000)
    heard = []
    with as_large_model():
        async with world_of(tmp_path, "plain") as world:
            engine = world.members["m0"].engine
            on_heard = engine.on_heard
            engine.on_heard = lambda peer, progress: (heard.append(progress.detail), on_heard(peer, progress))
            world.members["m1"].chunk_s = 0.4
            world.approve()
            await world.finished()

    assert any(re.fullmatch(r"(receiving from|waiting for) m\d \([1-9]\d*/\d\d MB\)", line) for line in heard)
