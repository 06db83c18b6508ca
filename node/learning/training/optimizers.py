"""Minimal SGD and AdamW implementations.

`torch.optim` imports torch's compiler on its first step, which costs two seconds and 70 MB in every worker. A test
checks these classes against `torch.optim.SGD` and `torch.optim.AdamW`.
"""

import math
from collections.abc import Sequence
from typing import Final, Protocol

import torch

_BETA_1: Final = 0.9
_BETA_2: Final = 0.999
_EPSILON: Final = 1e-8
_SQUARE_MIN: Final = 1e-37


class Optimizer(Protocol):
    """Updates parameters from their gradients."""

    def step(self) -> None:
        """Apply one update and clear the gradients."""
        ...


class Sgd:
    """Stochastic gradient descent with momentum and L2 weight decay."""

    def __init__(self, parameters: Sequence[tuple[torch.Tensor, float]], rate: float, momentum: float) -> None:
        """`parameters` are pairs of tensor and weight decay."""
        self._parameters = parameters
        self._rate = rate
        self._momentum = momentum
        self._velocities = [torch.zeros_like(value) for value, _ in parameters] if momentum else []

    @torch.no_grad()
    def step(self) -> None:
        for index, (value, decay) in enumerate(self._parameters):
            if value.grad is None:
                # The parameter was not used in this batch.
                continue
            gradient = value.grad.add_(value, alpha=decay) if decay else value.grad
            if self._momentum:
                gradient = self._velocities[index].mul_(self._momentum).add_(gradient)
            value.add_(gradient, alpha=-self._rate)
            value.grad = None


class Adam:
    """AdamW (Loshchilov and Hutter 2019, algorithm 2). As in torch, the decay is scaled by the learning rate."""

    def __init__(self, parameters: Sequence[tuple[torch.Tensor, float]], rate: float) -> None:
        """`parameters` are pairs of tensor and weight decay."""
        self._parameters = parameters
        self._rate = rate
        self._means = [torch.zeros_like(value) for value, _ in parameters]
        self._squares = [torch.zeros_like(value) for value, _ in parameters]
        self._steps = [0] * len(parameters)

    @torch.no_grad()
    def step(self) -> None:
        for index, (value, decay) in enumerate(self._parameters):
            if value.grad is None:
                # The parameter was not used in this batch.
                continue
            self._steps[index] += 1
            mean, square = self._means[index], self._squares[index]
            size = self._rate / (1 - _BETA_1 ** self._steps[index])
            correction = math.sqrt(1 - _BETA_2 ** self._steps[index])
            value.mul_(1 - self._rate * decay)
            mean.lerp_(value.grad, 1 - _BETA_1)
            square.mul_(_BETA_2).addcmul_(value.grad, value.grad, value=1 - _BETA_2)
            # MKL's square root is several times slower for zeros. Epsilon hides the difference.
            root = square.clamp_min(_SQUARE_MIN).sqrt_()
            value.addcdiv_(mean, root.div_(correction).add_(_EPSILON), value=-size)
            value.grad = None
