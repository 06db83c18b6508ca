"""Keeps float32 copies of 16-bit parameters (Micikevicius et al. 2018, "Mixed Precision Training").

In 16 bits, small steps would round to nothing, and Adam's epsilon would underflow. The model file stores the copies, so
steps also add up across rounds and members.
"""

from collections.abc import Mapping

import torch
from torch import nn

from node.learning.training.optimizers import Optimizer


class MasterWeights:
    """The copies for one round."""

    def __init__(self, network: nn.Module, base: Mapping[str, torch.Tensor]) -> None:
        """`base` has the float32 values that were loaded, by name. Other copies start from the rounded parameter."""
        self._parameters = {
            name: value
            for name, value in network.named_parameters()
            if value.requires_grad and value.element_size() == 2
        }
        self._copies: dict[torch.Tensor, torch.Tensor] = {
            value: base.get(name, value).detach().to(value.device, torch.float32, copy=True)
            for name, value in self._parameters.items()
        }

    def of(self, value: torch.Tensor) -> torch.Tensor:
        """The tensor that an optimizer should update for this parameter."""
        return self._copies.get(value, value)

    def step(self, optimizer: Optimizer) -> None:
        """Run an optimizer over the tensors from `of`, and round the results into the parameters."""
        self._absorb_changes()
        for value, copy in self._copies.items():
            copy.grad, value.grad = None if value.grad is None else value.grad.float(), None
        optimizer.step()
        for value, copy in self._copies.items():
            value.detach().copy_(copy)

    def results(self) -> dict[str, torch.Tensor]:
        """The trained float32 values, by name."""
        self._absorb_changes()
        return {name: self._copies[value] for name, value in self._parameters.items()}

    def _absorb_changes(self) -> None:
        """Add what the program itself did to the parameters, as its own optimizer or a norm constraint does."""
        for value, copy in self._copies.items():
            if value.shape == copy.shape:
                copy.add_(value.detach().to(copy) - copy.to(value.dtype))
