"""A `TrainingWorld` with a secure job, and checks of its result."""

import numpy as np

from node.ledger.contracts.training import Aggregation
from tests.tools.training import TrainingWorld, open_model

ROWS = {"m0": 70, "m1": 100, "m2": 130, "m3": 45}


def secure_world(folder, count=4, max_update=4.0, **terms):
    """One round with a minimum of three, unless `terms` say otherwise."""
    aggregation = Aggregation(secure=True, max_update_billionths=round(max_update * 1e9))
    return TrainingWorld(folder, count, aggregation=aggregation, **({"minimum": 3, "rounds": 1} | terms))


async def assert_weighted_mean(world):
    """The job ends with FedAvg of each round's contributors, up to one step of the scale per round."""
    file = await world.finished()
    expected = 0
    for number in range(1, world.terms.rounds + 1):
        orgs = world.record(number).candidates
        updates = [world.members[org].learner.update(number) for org in orgs]
        expected += np.average(updates, axis=0, weights=[float(world.job.effective_weight(org)) for org in orgs])
    model = np.frombuffer(open_model(file)[1], "<f4")
    assert np.abs(model - expected).max() < world.terms.rounds * 2.0**-19


def in_phase(phase, number=1):
    """A condition for `TrainingWorld.until`."""
    return lambda job: job.current is not None and (job.current.training_round, job.current.phase) == (number, phase)
