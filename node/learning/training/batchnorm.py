"""Corrects BatchNorm running means so that pooling recovers the full between-member variance.

In one round, a running mean moves only a fraction p = 1 - (1 - momentum)^steps of the way to the member's true mean.
The variance between the members' running means is then p^2 times the true variance. The pooled variance is a moving
average with the same p and needs p times it, so each move is divided by sqrt(p). The corrected mean never overshoots
the member's true mean.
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
    """Track the module's BatchNorm layers during training, and correct their running means on exit."""
    trackers = {
        layer: MeanTracker()
        for layer in module.modules()
        if isinstance(layer, _BatchNorm) and layer.track_running_stats
    }
    with ExitStack() as hooks:
        for layer, tracker in trackers.items():
            hooks.enter_context(layer.register_forward_pre_hook(tracker.before_step))
            hooks.enter_context(layer.register_forward_hook(tracker.after_step))
        yield
    for layer, tracker in trackers.items():
        tracker.adjust(layer)


class MeanTracker:
    """Tracks how far one layer's running mean moves in a round."""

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
        # Leave the mean alone if the program overwrote it.
        if torch.equal(layer.running_mean, self._last):
            layer.running_mean.copy_(self._first + (self._last - self._first) / math.sqrt(1 - self._remaining))


def _is_tracking(layer: Any) -> bool:
    return bool(layer.training and layer.track_running_stats and layer.running_mean is not None)
