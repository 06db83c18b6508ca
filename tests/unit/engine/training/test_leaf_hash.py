"""A job's leaves are hashed with the function that was fixed at its proposal, and members accept no other."""

from dataclasses import replace

import numpy as np
import pytest

from node.core.averaging.fedavg import flat
from node.core.averaging.sum import Layout
from node.ledger.contracts.training import Aggregation, LeafHash, Phase
from tests.tools.averaging import update_of, values_of
from tests.tools.training import TrainingWorld, VectorFedAvg, open_model

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]


async def hashes_of_commitment(world, number):
    """The functions that reproduce m0's commitment on the ledger from its update."""
    await world.until(lambda job: (job.training_round, job.phase) == (number, Phase.REDUCING))
    own = await world.members["m0"].engine._running[world.id, number].data.own()
    (root,) = (commitment.root for commitment in world.record(number).commitments if commitment.org == "m0")
    layouts = [replace(Layout.of(world.job), leaf_hash=leaf_hash) for leaf_hash in LeafHash]
    return [layout.leaf_hash for layout in layouts if update_of(values_of(own), layout, own.seed).root == root]


async def test_a_job_proposed_under_protocol_3_commits_with_blake3(tmp_path):
    async with TrainingWorld(tmp_path, 4, protocol=3) as world:
        world.approve()

        assert await hashes_of_commitment(world, 1) == [LeafHash.BLAKE3]
        await world.finished()


async def test_a_job_that_spans_the_upgrade_keeps_sha256(tmp_path):
    async with TrainingWorld(tmp_path, 4, protocol=2, rounds=3) as world:
        world.approve()
        assert await hashes_of_commitment(world, 1) == [LeafHash.SHA256]

        world.upgrade()

        assert await hashes_of_commitment(world, 3) == [LeafHash.SHA256]
        await world.finished()
        assert [world.record(number).candidates for number in (1, 2, 3)] == [tuple(world.orgs)] * 3


@pytest.mark.parametrize("bits", [24, 8])
@pytest.mark.parametrize(("protocol", "wrong"), [(2, LeafHash.BLAKE3), (3, LeafHash.SHA256)])
async def test_a_member_that_uses_the_wrong_hash_is_dropped(tmp_path, protocol, wrong, bits):
    class WrongHash(VectorFedAvg):
        def layout(self, state):
            return replace(super().layout(state), leaf_hash=wrong)

    world = TrainingWorld(tmp_path, 4, protocol=protocol, rounds=1, aggregation=Aggregation(bits=bits))
    *honest, faulty = world.orgs
    world.members[faulty].learner.fedavg = WrongHash
    async with world:
        world.approve()
        await world.until_done()
        await world.members[faulty].stop()
        model = flat(open_model(await world.finished())[1])

    assert world.record(1).candidates == tuple(honest)
    assert any("does not match the commitment" in line for line in world.members["m0"].log)
    mean = np.mean([world.members[org].learner.update(1) for org in honest], axis=0)
    np.testing.assert_allclose(model, mean, atol=2.0 ** (3 - bits) + 1e-5)
