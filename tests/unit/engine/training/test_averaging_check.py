"""With one member, the pooled running statistics must be the trained ones."""

import math

import pytest
import torch
from torch import nn

from node.base.ml.normalization import STATISTICS_SCALE
from node.base.ml.ports import LearnerError
from node.engine.training.algorithms.averaging_check import averaging_warnings
from node.learning.spec.trained_statistics import TrainedStatistics


def encoded(layer):
    return tuple((torch.cat([layer.running_mean, layer.running_var.log()]) / STATISTICS_SCALE).tolist())


def trained(progress, batches=3, momentum=0.1, mean=5.0, scale=2.0):
    layer = nn.BatchNorm1d(4, momentum=momentum)
    base = encoded(layer)
    for batch in mean + scale * torch.randn(batches, 16, 4, generator=torch.Generator().manual_seed(0)):
        layer(batch)
    return TrainedStatistics("norm.running_mean", progress, base, encoded(layer))


@pytest.mark.parametrize(("batches", "momentum"), [(0, 0.1), (1, 0.001), (3, 0.1), (300, 0.1)])
@pytest.mark.parametrize(("mean", "scale"), [(0, 1), (5, 0), (-3000, 800), (1000, 0.1), (0, 1e-4)])
def test_what_pytorch_trains_is_reproduced(batches, momentum, mean, scale):
    assert averaging_warnings([trained(1 - (1 - momentum) ** batches, batches, momentum, mean, scale)]) == []


def test_statistics_that_moved_without_progress_are_named():
    (warning,) = averaging_warnings([trained(0.0)])

    assert (warning.code, warning.fields["tensors"]) == ("average-differs", "`norm.running_mean`")


@pytest.mark.parametrize(
    ("progress", "base", "new"),
    [(2, (0, 0), (0, 0)), (1, (), ()), (1, (0,), (0,)), (1, (0, 0), (0, 0, 0, 0)), (1, (0, 0), (math.inf, 0))],
)
def test_a_hostile_workers_statistics_are_rejected(progress, base, new):
    with pytest.raises(LearnerError, match="invalid BatchNorm statistics"):
        averaging_warnings([TrainedStatistics("a", progress, base, new)])
