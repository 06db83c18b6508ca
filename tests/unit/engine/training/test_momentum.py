"""FedAvgM needs the last two models, which a restarted member reads from its disk or fetches."""

import numpy as np
import pytest

from node.engine.training.requests import ModelRequest
from node.ledger.contracts.training import Aggregation, Phase
from tests.tools.training import TrainingWorld, open_model

pytestmark = pytest.mark.virtual_time

ROUNDS = 4


@pytest.mark.parametrize("loses_previous_model", [False, True])
async def test_a_restarted_member_computes_the_same_model(tmp_path, loses_previous_model):
    aggregation = Aggregation(bits=24, momentum_millionths=500_000)
    async with TrainingWorld(tmp_path, 3, length=600, rounds=ROUNDS, aggregation=aggregation) as world:
        fetched = set()
        world.on_served = lambda server, peer, request, chunk: (
            isinstance(request, ModelRequest) and fetched.add((peer, request.training_round))
        )
        for member in world.members.values():
            member.learner.takes_s = 0.5
        world.approve()
        await world.until(lambda job: (job.training_round, job.phase) == (3, Phase.COMMITTING))

        restarted = world.members["m1"]
        await restarted.stop()
        if loses_previous_model:
            (path,) = restarted.folder.glob("models/*/round-1.safetensors")
            path.unlink()
        restarted.start()
        _, parameters = open_model(await world.finished())

        model = velocity = 0.0
        for number in range(1, ROUNDS + 1):
            mean = np.mean([member.learner.update(number) for member in world.members.values()], axis=0)
            velocity = 0.5 * velocity + mean
            model = model + velocity
        np.testing.assert_allclose(np.frombuffer(parameters, "<f4"), model, atol=1e-4)
        assert all(world.record(number).candidates == tuple(world.orgs) for number in range(1, ROUNDS + 1))
        # A member that had computed another model would have fetched the right one.
        assert fetched == ({("m1", 1)} if loses_previous_model else set())
