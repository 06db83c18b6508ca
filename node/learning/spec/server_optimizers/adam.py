"""FedAdam (Reddi et al., 2021, Algorithm 2)."""

import math
from decimal import Context, Decimal

import numpy as np

from node.learning.spec.server_optimizers.interface import Decay, Float64s, Rate, ServerOptimizer, Tau


class Optimizer(ServerOptimizer):
    """m ← β₁ m + (1 - β₁) Δ and v ← β₂ v + (1 - β₂) Δ². The step is η m / (√v + τ)."""

    server_learning_rate: Rate = 0.01
    beta_1: Decay = 0.9
    beta_2: Decay = 0.99
    tau: Tau = 1e-3
    bias_correction: bool = False

    @property
    def slots(self) -> int:
        return 2

    def step(self, change: Float64s, state: Float64s, number: int) -> Float64s:
        first = state[0] = self.beta_1 * state[0] + (1 - self.beta_1) * change
        second = state[1] = self.beta_2 * state[1] + (1 - self.beta_2) * (change * change)
        rate = self.server_learning_rate
        if self.bias_correction:
            # Flower's exponent is one higher than that of Kingma and Ba.
            rate *= math.sqrt(1 - _power(self.beta_2, number + 1)) / (1 - _power(self.beta_1, number + 1))
        step: Float64s = rate * first / (np.sqrt(second) + self.tau)
        return step


def _power(base: float, exponent: int) -> float:
    """The C library's `pow` differs between machines in its last bit."""
    return float(Context(prec=40, traps=[]).power(Decimal(base), exponent))
