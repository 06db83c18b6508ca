"""Pooled BatchNorm statistics reach those of all rows, however few steps a round has."""

import copy

import pytest
import torch
from torch import nn

from node.learning.training.batchnorm import adjusted_for_pooling


@pytest.mark.parametrize("steps", [1, 20])
@pytest.mark.parametrize("momentum", [0.1, 1.0, None])
def test_the_pooled_variance_converges_to_that_of_all_rows(momentum, steps):
    members = [torch.zeros(8, 1), torch.full((8, 1), 4.0)]
    shared = nn.BatchNorm1d(1, momentum=momentum)

    for _ in range(60):
        layers = [copy.deepcopy(shared) for _ in members]
        for layer, rows in zip(layers, members, strict=True):
            with adjusted_for_pooling(layer):
                for _ in range(steps):
                    layer(rows)
        means = torch.cat([layer.running_mean for layer in layers])
        shared.running_mean.fill_(means.mean())
        shared.running_var.fill_(torch.cat([layer.running_var for layer in layers]).mean() + means.var(correction=0))

    assert (shared.running_mean.item(), shared.running_var.item()) == pytest.approx((2, 4), rel=0.01)


def test_a_mean_that_the_program_sets_or_freezes_is_not_adjusted():
    model = nn.Sequential(nn.BatchNorm1d(1), nn.BatchNorm1d(1).eval(), nn.BatchNorm1d(1, momentum=0))

    with adjusted_for_pooling(model):
        model(torch.ones(8, 1))
        model[0].running_mean.fill_(7)

    assert [layer.running_mean.item() for layer in model] == [7, 0, 0]
