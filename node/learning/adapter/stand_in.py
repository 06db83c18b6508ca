"""A module that only holds tensors, so that Lepton averages them like any program's."""

from collections.abc import Mapping

import torch
from torch import nn


class StandIn(nn.Module):
    """Stands in for a model that a Flower app builds and trains."""

    stays_on_cpu = True
    batchnorm_progress: Mapping[str, float]
    """The progress of the real model's BatchNorm layers in a round, until `training.batchnorm` takes it."""

    def add_tensor(self, name: str, value: torch.Tensor, *, is_parameter: bool) -> None:
        """Register a tensor under its dotted name."""
        *path, leaf = name.split(".")
        layer: nn.Module = self
        for part in path:
            if part not in layer._modules:
                layer.add_module(part, nn.Module())
            layer = layer.get_submodule(part)
        if is_parameter:
            layer.register_parameter(leaf, nn.Parameter(value))
        else:
            layer.register_buffer(leaf, value)
