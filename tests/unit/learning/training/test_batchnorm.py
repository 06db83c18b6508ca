"""The progress of a BatchNorm layer is the weight of a round's batches in its running statistics."""

import pytest
import torch
from torch import nn

from node.learning.training.batchnorm import measured_progress


@pytest.mark.parametrize("steps", [1, 20])
@pytest.mark.parametrize("momentum", [0.1, 1.0, None])
def test_progress_is_the_fraction_by_which_the_mean_has_moved(momentum, steps):
    layer = nn.BatchNorm1d(1, momentum=momentum)
    for _ in range(3):
        layer(torch.zeros(8, 1))

    with measured_progress(layer) as progress:
        for _ in range(steps):
            layer(torch.ones(8, 1))

    assert progress == {"running_mean": pytest.approx(layer.running_mean.item())}


def test_assigned_statistics_are_complete_and_frozen_ones_idle():
    model = nn.Sequential(nn.BatchNorm1d(1), nn.BatchNorm1d(1).eval(), nn.BatchNorm1d(1, momentum=0))

    with measured_progress(model) as progress:
        model(torch.ones(8, 1))
        model[0].running_mean.fill_(7)

    assert progress == {"0.running_mean": 1, "1.running_mean": 0, "2.running_mean": 0}
