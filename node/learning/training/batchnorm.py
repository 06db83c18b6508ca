"""Measures how far a round moves each BatchNorm layer's running statistics, for `core.averaging.fedavg.progress`."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm


@contextmanager
def measured_progress(module: nn.Module) -> Iterator[dict[str, float]]:
    """Track the module's layers. On exit, the result has each layer's progress, by the name of its running mean."""
    trackers = {
        f"{name}.running_mean".lstrip("."): ProgressTracker(layer)
        for name, layer in module.named_modules()
        if isinstance(layer, _BatchNorm) and layer.running_mean is not None
    }
    progress: dict[str, float] = {}
    with ExitStack() as hooks:
        for tracker in trackers.values():
            hooks.enter_context(tracker.layer.register_forward_hook(tracker.after_batch))
        yield progress
    progress |= {name: tracker.progress() for name, tracker in trackers.items()}
    # A Flower app trains a model of its own, for which this module only stands in. Left on the module, the app's
    # measurement would look like state that the model file lacks.
    progress |= vars(module).pop("batchnorm_progress", {})


class ProgressTracker:
    """Tracks one layer through a round."""

    def __init__(self, layer: Any) -> None:
        self.layer = layer
        self._last = layer.running_mean.clone()
        self._remaining = 1.0

    def after_batch(self, layer: Any, _inputs: Any, _output: Any) -> None:
        if layer.training and layer.track_running_stats:
            self._remaining *= 1 - (1 / int(layer.num_batches_tracked) if layer.momentum is None else layer.momentum)
            self._last = layer.running_mean.clone()

    def progress(self) -> float:
        """The weight of this round's batches in the statistics. It is 1 if the program has assigned them itself."""
        is_assigned = not torch.equal(self.layer.running_mean.cpu(), self._last.cpu())
        return 1.0 if is_assigned else min(max(1 - self._remaining, 0.0), 1.0)
