"""FedAdagrad (Reddi et al., 2021, Algorithm 2), without momentum as in their experiments."""

import numpy as np

from node.learning.spec.server_optimizers.interface import Float64s, Rate, ServerOptimizer, Tau


class Optimizer(ServerOptimizer):
    """v ← v + Δ². The step is η Δ / (√v + τ)."""

    server_learning_rate: Rate = 0.1
    tau: Tau = 1e-3

    @property
    def slots(self) -> int:
        return 1

    def step(self, change: Float64s, state: Float64s, number: int) -> Float64s:
        state[0] += change * change
        step: Float64s = self.server_learning_rate * change / (np.sqrt(state[0]) + self.tau)
        return step
