"""The server optimizer's state is the same at all members, and reaches only those that may have the model."""

import asyncio
import os
from dataclasses import replace

import numpy as np
import pytest

from node.base.codec import encode
from node.base.ports import BulkRefused
from node.base.types import Digest
from node.engine.exchange.requests import ask_for
from node.engine.training.files import file_digest, job_folder
from node.engine.training.requests import OptimizerRequest
from node.learning.spec.server_optimizers import OptimizerState, term_of
from node.ledger.contracts.training import Approve, JobState, Phase
from tests.tools.server_optimizers import server_steps
from tests.tools.start_world import START, StartWorld, recipe_with
from tests.tools.training import TrainingWorld, open_model

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

ADAM = term_of("adam", {"tau": 0.1})


def path_of(world, org, number):
    return job_folder(world.members[org].folder / "models", world.id) / f"round-{number}.optimizer"


async def fetch(world, asker, server, number, file):
    request = encode(ask_for(OptimizerRequest(world.id, number, file_digest(file), 0)))
    return b"".join([bytes(chunk) async for chunk in world.members[server].server.serve(asker, request)])


@pytest.mark.parametrize("damage", ["none", "deleted", "corrupt"])
async def test_a_restarted_member_computes_the_same_model_and_state(tmp_path, damage):
    async with TrainingWorld(tmp_path, 3, length=600, rounds=5, minimum=3, server_optimizer=ADAM) as world:
        fetched = []
        world.on_served = lambda server, peer, request, chunk: hasattr(request, "state") and fetched.append(peer)
        for member in world.members.values():
            member.learner.takes_s = 0.5
        world.approve()
        await world.until(lambda job: (job.training_round, job.phase) == (3, Phase.COMMITTING))

        await world.members["m1"].stop()
        if damage == "deleted":
            path_of(world, "m1", 2).unlink()
        elif damage == "corrupt":
            path_of(world, "m1", 2).write_bytes(bytes(8 + 8 * 600))
        world.members["m1"].start()
        _, parameters = open_model(await world.finished())
        await asyncio.sleep(10)

        updates = [[member.learner.update(number) for member in world.members.values()] for number in range(1, 6)]
        expected = sum(server_steps("adam", ADAM.values, np.mean(updates, axis=1, dtype=np.float64)))
        np.testing.assert_allclose(np.frombuffer(parameters, "<f4"), expected, atol=1e-6)
        assert len({path_of(world, org, 5).read_bytes() for org in world.orgs}) == 1
        assert fetched == ([] if damage == "none" else ["m1"])
        assert not path_of(world, "m0", 3).exists()


async def test_a_member_that_missed_the_end_gets_the_results_state_but_not_a_false_one(tmp_path):
    async with TrainingWorld(tmp_path, 4, length=600, server_optimizer=ADAM) as world:
        world.kill_at("m3", 2, Phase.COMMITTING)
        world.approve()
        await world.finished()
        state = path_of(world, "m1", 2).read_bytes()
        world.tamper = lambda sender, receiver, chunk: bytes(len(chunk)) if (sender, chunk) == ("m0", state) else chunk

        world.members["m3"].start()
        await asyncio.sleep(20)

        assert path_of(world, "m3", 2).read_bytes() == state
        assert any(line.startswith("m0: ") for line in world.members["m3"].log)


async def test_only_participants_get_the_state(tmp_path):
    async with TrainingWorld(tmp_path, 3, length=600, participants=("m0", "m1"), server_optimizer=ADAM) as world:
        world.approve()
        await world.until_done()
        state = path_of(world, "m0", 2).read_bytes()

        assert await fetch(world, "m1", "m0", 2, state) == state
        for number in (0, 2):
            with pytest.raises(BulkRefused, match="only the job's participants"):
                await fetch(world, "m2", "m0", number, state)


def continue_with(world, state, proposer="m0", **terms):
    optimizer = replace(ADAM, start=file_digest(state))
    terms = replace(world.terms, recipe=recipe_with(START), **terms)
    world.stage(proposer)
    world.id = world.call(proposer, *world.proposal(terms, server_optimizer=optimizer))


async def test_a_continuation_gets_the_state_at_approval_and_only_from_its_own_proposer(tmp_path):
    state = OptimizerState(ADAM, 600)
    state.next_step()(slice(0, 600), np.ones(600))
    file = bytes(state.file)
    async with StartWorld(tmp_path, rounds=1) as world:
        world.stage("m0", file)
        continue_with(world, file, "m3", participants=("m0", "m3"))
        for org in ("m0", "m3"):
            world.call(org, "approve", Approve(world.id, Digest(bytes(32)), 100))
        await asyncio.sleep(5)
        with pytest.raises(BulkRefused, match="does not have"):
            await fetch(world, "m3", "m0", 0, file)

        continue_with(world, file, participants=("m1", "m2"))
        world.call("m1", "approve", Approve(world.id, Digest(bytes(32)), 100))
        await asyncio.sleep(1)
        await world.members["m0"].stop()
        world.call("m2", "approve", Approve(world.id, Digest(bytes(32)), 100))
        await world.until(lambda job: job.state is JobState.DONE)

        assert path_of(world, "m1", 1).read_bytes()[0] == 2


async def test_a_staged_state_does_not_expire_while_its_proposal_needs_it(tmp_path):
    file = bytes(OptimizerState(ADAM, 600).file)
    async with StartWorld(tmp_path, 3) as world:
        await world.members["m0"].stop()
        world.stage("m0", file)
        continue_with(world, file)
        for path in (world.members["m0"].folder / "models" / "starts").iterdir():
            os.utime(path, (0, 0))

        world.members["m0"].start()
        await asyncio.sleep(5)

        assert path_of(world, "m0", 0).read_bytes() == file


async def test_a_continuation_with_an_invalid_state_fails(tmp_path):
    async with StartWorld(tmp_path, 3) as world:
        continue_with(world, b"short", participants=("m1", "m2"))
        path_of(world, "m0", 0).parent.mkdir()
        path_of(world, "m0", 0).write_bytes(b"short")
        world.approve()

        await world.until_done()

        assert world.job.state is JobState.FAILED
