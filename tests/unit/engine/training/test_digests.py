"""Jobs with fixed entropy give the same commitments, sums and model files as in earlier releases.

Members of different releases train together, so a change to any of these digests splits a network. They were recorded
before the all-reduce was separated from FedAvg.
"""

import hashlib

import numpy as np
import pytest

from node.base.ml.normalization import BUFFER_SUFFIX, VARIANCE_SUFFIX
from node.base.ml.ports import Statistics, Trained
from node.core.permits import EgressPolicy
from node.engine.training.algorithms.fedavg import FedAvg
from node.engine.training.starts import stage_start
from node.learning.spec.modelfile import start_of, write_start
from node.learning.spec.recipe import canonical_json
from node.learning.spec.statistics import write_blob
from node.learning.worker.output_checks import prepared_model
from node.ledger.contracts.training import Aggregation, Rule
from node.ledger.contracts.training.options import JobOptions, ProposeJob, named_terms
from tests.tools.entropy import SeededEntropy
from tests.tools.training import FakeLearner, TrainingWorld

pytestmark = [pytest.mark.tier("ci"), pytest.mark.virtual_time]

PROTOCOL = 4
"""The latest that a release has. From version 5, these unequal sites get fine weights."""
ROUNDS = 3
ROWS = {"m0": 70, "m1": 100, "m2": 130, "m3": 45}
DENSE = {"layer.bias": 37, "layer.weight": 2_900}
BATCHNORM = DENSE | {f"norm.running_mean{BUFFER_SUFFIX}": 24, f"norm.running_var{VARIANCE_SUFFIX}": 24, "z.weight": 700}
SECURE = Aggregation(secure=True, max_update_billionths=4_000_000)
MOMENTUM = Aggregation(bits=24, momentum_millionths=900_000)
TRIMMED = Aggregation(bits=24, rule=Rule.TRIMMED_MEAN, max_byzantine=1)
JOBS = {
    "plain": (DENSE, Aggregation(bits=24), None),
    "32-bit": (DENSE, Aggregation(), None),
    "8-bit": (DENSE, Aggregation(bits=8), None),
    "secure": (DENSE, SECURE, None),
    "trimmed mean": (DENSE, TRIMMED, None),
    "median": (DENSE, Aggregation(bits=24, rule=Rule.MEDIAN, max_byzantine=1), None),
    "momentum": (DENSE, MOMENTUM, None),
    "clipped norm": (DENSE, Aggregation(bits=8), 0.05),
    "BatchNorm": (BATCHNORM, Aggregation(bits=24), None),
    "BatchNorm, 8-bit": (BATCHNORM, Aggregation(bits=8), None),
    "BatchNorm, secure": (BATCHNORM, SECURE, None),
    "BatchNorm, trimmed mean": (BATCHNORM, TRIMMED, None),
    "BatchNorm, momentum": (BATCHNORM, MOMENTUM, None),
}
DIGESTS = {
    "plain": ("c7b312a13390c503b47c6179", "07f0930b519a4dceb13af322"),
    "32-bit": ("c7b312a13390c503b47c6179", "7cc3a75ed9d5e1904c2ef954"),
    "8-bit": ("e4c0a51d8854c760dde95894", "36c5b599be7843a7a6d4c820"),
    "secure": ("27403819c1ba5e0256451758", "3d9792c08515c7c2448c0a3a"),
    "trimmed mean": ("86b5421698ea9e3cf9929338", "4914b8107aefcb92cab2a438"),
    "median": ("89371991fdd39cc2800cb2e6", "160688812aaff271bf56a4dd"),
    "momentum": ("d4f9b52208616aaeb67f9905", "116ffb5bcbfa798c659c90b9"),
    "clipped norm": ("10c4a8f10c3860fe47f67e7f", "ae2102b0bcdae524f8709013"),
    "BatchNorm": ("fa65a40d6395ad6decafb525", "95e4d6977ec7b2d6e670177c"),
    "BatchNorm, 8-bit": ("ce01700ac402df5cd0c81e5f", "ca50ba5bc2c2a55847194ba9"),
    "BatchNorm, secure": ("ebbe776f83a25cb072d231de", "d7e272408cea4ae003c049e2"),
    "BatchNorm, trimmed mean": ("5f7aa020f2dc1380d074dcd7", "8a135ca64af14dc47081b5cf"),
    "BatchNorm, momentum": ("063237f7a4ac52cd02041548", "65dc86646413b8d35b52e057"),
}
"""The last model file, and the roots of all updates and sums."""


class SeededLearner(FakeLearner):
    """Uses real model files. Its updates come from a hash, so they don't depend on NumPy's generators."""

    fedavg = FedAvg

    async def statistics(self, job, recipe, data):
        return Statistics(write_blob({}, {}), 10)

    async def prepare(self, job, recipe, blobs, start=None):
        return prepared_model(recipe, blobs, start)

    async def train(self, job, preprocessing, data, training_round, base, progress):
        change = noise(f"{self.org} {training_round}", len(base) // 4)
        return Trained((np.frombuffer(base, "<f4") + change).tobytes(), 0.5)


def noise(seed, size):
    """Values of up to 2^-9, most of them much smaller."""
    words = np.frombuffer(hashlib.shake_256(seed.encode()).digest(4 * size), "<i4")
    return np.ldexp((words >> 8).astype(np.float32), -32 - (words & 7))


@pytest.mark.parametrize("name", JOBS)
async def test_digests_are_unchanged(tmp_path, name):
    sizes, aggregation, norm_max = JOBS[name]
    start = write_start({tensor: noise(tensor, size) for tensor, size in sizes.items()}, None)
    recipe = {
        "model": {"kind": "program", "source": "# a model"},
        "training": {"epochs": 1, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
        "start": start_of(start, 2).model_dump(),
        "seed": 0,
    }
    count = 5 if name == "median" else 4
    world = TrainingWorld(
        tmp_path, count, rounds=ROUNDS, minimum=count, recipe=canonical_json(recipe), protocol=PROTOCOL
    )
    stage_start(tmp_path / "m0" / "models", start)
    for org, member in world.members.items():
        member.learner, member.egress = SeededLearner(org, 0), EgressPolicy(norm_max=norm_max)
        member.entropy = SeededEntropy(org)
        member.start()
    try:
        proposal = ProposeJob(world.terms, named_terms(JobOptions(aggregation)))
        world.id, _ = world.bench.call("m0", "propose-job", proposal)
        world.approve(ROWS)
        file = await world.finished()
    finally:
        await world.__aexit__()

    records = [world.record(number) for number in range(1, ROUNDS + 1)]
    # The ledger lists commitments as they arrive.
    entries = [(*sorted(record.commitments, key=lambda entry: entry.org), *record.ranges) for record in records]
    roots = b"".join(entry.root for of_round in entries for entry in of_round)
    digests = tuple(hashlib.sha256(content).hexdigest()[:24] for content in (file, roots))
    assert digests[0] == DIGESTS[name][0]
    # A member's own BatchNorm moments depend on the last bit of `np.exp`, which differs between CPUs.
    if sizes is DENSE or aggregation.is_robust:
        assert digests[1] == DIGESTS[name][1]
