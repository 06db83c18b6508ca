"""A round of FedAvg moves BatchNorm statistics as plain PyTorch does on the members' joined batches."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from torch import nn

from node.base.ml.normalization import STATISTICS_SCALE, NormLayer, Span
from node.base.ml.ports import LearnerError, Trained
from node.core.averaging.fedavg import Buffers, Progress
from node.core.averaging.fedavg.elementary import exp
from node.core.averaging.fedavg.progress import VALUES_PER_LAYER
from node.learning.training.batchnorm import measured_progress
from tests.unit.engine.training.test_fine_weights import AGGREGATIONS, LENGTH, Round, started_job

LAYERS = (NormLayer(mean=0, variance=2, channels=2),)
BUFFERS = Buffers((Span(0, 4),), LAYERS, has_progress=True)
SIZES = [4000, 3000, 2000, 1100]
"""Whole weights would be off, so the job has fine ones."""


def vector(mean, variance):
    model = np.zeros(LENGTH, np.float32)
    model[:4] = np.concatenate([mean, np.log(variance)]) / STATISTICS_SCALE
    return model


def statistics(model):
    return np.concatenate([model[:2] * STATISTICS_SCALE, np.exp(model[2:4] * STATISTICS_SCALE)])


def trained(rows, momentum, batches):
    layer = nn.BatchNorm1d(2, momentum=momentum)
    with measured_progress(layer) as progress:
        for _ in range(batches):
            layer(rows)
    return vector(layer.running_mean.numpy(), layer.running_var.numpy()), progress["running_mean"]


def site_rows():
    generator = torch.Generator().manual_seed(0)
    return [
        5 + 2 * torch.randn(size, 2, generator=generator) + torch.tensor([0, 3 * at]) for at, size in enumerate(SIZES)
    ]


class BatchNormRound(Round):
    async def pool(self, results):
        self.progress = [progress for _, progress in results]
        return statistics(await self.average({at: model for at, (model, _) in enumerate(results)}))

    async def train(self, *arguments):
        return Trained(self.model.tobytes(), None, batchnorm_progress=np.atleast_1d(self.progress.pop(0)).tolist())


def round_of(name="plain", buffers=BUFFERS):
    return BatchNormRound(started_job(SIZES), AGGREGATIONS[name], buffers)


@pytest.mark.parametrize("name", ["plain", "secure"])
@pytest.mark.parametrize(("momentum", "batches"), [(0.1, 1), (0.01, 1), (0.01, 40), (1.0, 1), (None, 3)])
async def test_statistics_equal_those_of_the_joined_batches(name, momentum, batches):
    sites = site_rows()

    pooled = await round_of(name).pool([trained(rows, momentum, batches) for rows in sites])

    expected, _ = trained(torch.cat(sites), momentum, batches)
    assert pooled == pytest.approx(statistics(expected), rel=1e-3)


async def test_more_batches_make_a_member_no_heavier():
    sites, batches = site_rows(), [40, 1, 5, 2]
    results = [trained(rows, 0.1, count) for rows, count in zip(sites, batches, strict=True)]

    pooled = await round_of().pool(results)

    progress = np.average([1 - 0.9**count for count in batches], weights=SIZES)
    assert pooled == pytest.approx(statistics(trained(torch.cat(sites), progress, 1)[0]), rel=1e-3)


@pytest.mark.parametrize("name", ["plain", "secure"])
async def test_members_at_which_the_layer_did_not_run_are_left_out(name):
    sites = site_rows()

    pooled = await round_of(name).pool([trained(rows, 0.1, int(at >= 2)) for at, rows in enumerate(sites)])

    share = sum(SIZES[2:]) / sum(SIZES)
    assert pooled == pytest.approx(statistics(trained(torch.cat(sites[2:]), 0.1 * share, 1)[0]), rel=1e-3)


async def test_a_layer_that_ran_nowhere_keeps_its_statistics_exactly():
    pooled = await round_of("secure").pool([trained(rows, 0.1, 0) for rows in site_rows()])

    assert pooled.tolist() == [0, 0, 1, 1]


async def test_a_negative_target_variance_counts_as_zero():
    pooled = await round_of().pool([(vector([0, 0], [0.5, 0.9]), 0.1)] * 4)

    assert pooled == pytest.approx([0, 0, 0.9, 0.9], abs=1e-6)


async def test_earlier_jobs_keep_their_faster_means():
    results = [trained(rows, 0.04, 1) for rows in site_rows()]

    pooled = await round_of(buffers=replace(BUFFERS, has_progress=False)).pool(results)

    means = np.average([statistics(model)[:2] for model, _ in results], axis=0, weights=SIZES)
    assert pooled[:2] == pytest.approx(5 * means, rel=1e-3)


async def test_progress_of_other_layers_is_rejected():
    with pytest.raises(LearnerError, match="other BatchNorm layers"):
        await round_of().pool([(vector([0, 0], [1, 1]), [0.1, 0.1])])


def test_any_sums_give_finite_statistics():
    random = np.random.default_rng(0)
    for _ in range(200):
        sums = random.integers(-(2**31), 2**31, VALUES_PER_LAYER) >> random.integers(0, 32, VALUES_PER_LAYER)
        base, model = (vector(random.normal(0, 1e9, 2), np.exp(random.uniform(-38, 60, 2))) for _ in range(2))

        Progress(LAYERS).advance(sums.astype(np.int32), 7, base, model)

        assert np.isfinite(model).all()


def test_the_exponential_equals_numpys():
    values = np.linspace(-100, 100, 1001)

    assert exp(values) == pytest.approx(np.exp(values), rel=1e-13, abs=0)
