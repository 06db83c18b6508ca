"""Adjusts a member's running means, so that pooling finds the whole variance between members.

In one round, a running mean moves only a fraction p = 1 - (1 - momentum)^steps of the way to the member's own mean. The
variance between the members' running means is then p^2 of the true one, while the pooled variance, a moving average
with the same p, needs p of it. So each move is divided by sqrt(p). It still ends short of the member's own mean.
"""

import math
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm


@contextmanager
def adjusted_for_pooling(module: nn.Module) -> Iterator[None]:
    """Follow the module's BatchNorm layers while it trains, and adjust their running means at the end."""
    moves = {part: _Move() for part in module.modules() if isinstance(part, _BatchNorm) and part.track_running_stats}
    with ExitStack() as hooks:
        for layer, move in moves.items():
            hooks.enter_context(layer.register_forward_pre_hook(move.before_step))
            hooks.enter_context(layer.register_forward_hook(move.after_step))
        yield
    for layer, move in moves.items():
        move.adjust(layer)


class _Move:
    """How far one layer's running mean has moved in this round."""

    def __init__(self) -> None:
        self._first: torch.Tensor | None = None
        self._last: torch.Tensor | None = None
        self._remaining = 1.0

    def before_step(self, layer: Any, _inputs: Any) -> None:
        if self._first is None and _is_tracking(layer):
            self._first = layer.running_mean.clone()

    def after_step(self, layer: Any, _inputs: Any, _output: Any) -> None:
        if _is_tracking(layer):
            self._remaining *= 1 - (1 / int(layer.num_batches_tracked) if layer.momentum is None else layer.momentum)
            self._last = layer.running_mean.clone()

    def adjust(self, layer: Any) -> None:
        if self._first is None or self._last is None or self._remaining >= 1:
            return
        # A mean that the program set itself stays as it is.
        if torch.equal(layer.running_mean, self._last):
            layer.running_mean.copy_(self._first + (self._last - self._first) / math.sqrt(1 - self._remaining))


def _is_tracking(layer: Any) -> bool:
    return bool(layer.training and layer.track_running_stats and layer.running_mean is not None)
