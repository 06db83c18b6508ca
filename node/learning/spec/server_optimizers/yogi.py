"""FedYogi (Reddi et al., 2021, Algorithm 2)."""

import numpy as np

from node.learning.spec.server_optimizers.interface import Decay, Float64s, Rate, ServerOptimizer, Tau


class Optimizer(ServerOptimizer):
    """m ← β₁ m + (1 - β₁) Δ and v ← v - (1 - β₂) Δ² sign(v - Δ²). The step is η m / (√v + τ)."""

    server_learning_rate: Rate = 0.01
    beta_1: Decay = 0.9
    beta_2: Decay = 0.99
    tau: Tau = 1e-3

    @property
    def slots(self) -> int:
        return 2

    def step(self, change: Float64s, state: Float64s, number: int) -> Float64s:
        square = change * change
        first = state[0] = self.beta_1 * state[0] + (1 - self.beta_1) * change
        second = state[1] = state[1] - (1 - self.beta_2) * square * np.sign(state[1] - square)
        step: Float64s = self.server_learning_rate * first / (np.sqrt(second) + self.tau)
        return step
