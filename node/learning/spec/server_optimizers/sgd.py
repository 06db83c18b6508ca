"""SGD as in `torch.optim.SGD`: FedAvgM with momentum, and the outer optimizer of DiLoCo with Nesterov momentum.

Douillard et al., "DiLoCo: Distributed Low-Communication Training of Language Models", 2023.
"""

from typing import Self

from pydantic import model_validator

from node.learning.spec.server_optimizers.interface import Decay, Float64s, Rate, ServerOptimizer


class Optimizer(ServerOptimizer):
    """v ← momentum · v + Δ. The step is η · v, or with `nesterov`, η · (Δ + momentum · v)."""

    server_learning_rate: Rate = 1.0
    momentum: Decay = 0.0
    nesterov: bool = False

    @model_validator(mode="after")
    def _check(self) -> Self:
        if self.nesterov and not self.momentum:
            raise ValueError("nesterov = true needs a momentum, such as momentum = 0.9")
        return self

    @property
    def slots(self) -> int:
        return 1 if self.momentum else 0

    def step(self, change: Float64s, state: Float64s, number: int) -> Float64s:
        if not self.momentum:
            return self.server_learning_rate * change
        velocity = state[0] = self.momentum * state[0] + change
        direction: Float64s = change + self.momentum * velocity if self.nesterov else velocity
        return self.server_learning_rate * direction
