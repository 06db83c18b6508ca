"""Measures the progress of a script's BatchNorm layers batch by batch, because a script may change their momentum."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from typing import Any

from torch import nn

from node.learning.training.batchnorm import ProgressTracker
from node.learning.training.forward_hooks import observing_forward


@contextmanager
def measured_progress(layers: Mapping[str, Any]) -> Iterator[dict[str, float]]:
    """Track these layers. On exit, the result has the progress of each, under the same name."""
    trackers = {id(layer): _CountingTracker(layer) for layer in layers.values()}

    def on_forward(module: nn.Module, output: Any) -> None:
        if output is not None and (tracker := trackers.get(id(module))) is not None:
            tracker.after_batch(module, None, output)

    progress: dict[str, float] = {}
    with observing_forward(on_forward) if layers else nullcontext():
        yield progress
    progress |= {name: trackers[id(layer)].progress() for name, layer in layers.items()}


class _CountingTracker(ProgressTracker):
    """Also counts the batches that no hook sees: those of compiled code, and of `DataParallel`'s replicas."""

    def __init__(self, layer: Any) -> None:
        super().__init__(layer)
        self._counted = int(layer.num_batches_tracked)

    def after_batch(self, layer: Any, inputs: Any, output: Any) -> None:
        super().after_batch(layer, inputs, output)
        if layer.training and layer.track_running_stats:
            self._counted += 1

    def progress(self) -> float:
        total, momentum = int(self.layer.num_batches_tracked), self.layer.momentum
        # If the momentum has been set to 0 since, the statistics count as assigned.
        if total > self._counted and momentum != 0:
            self._remaining *= self._counted / total if momentum is None else (1 - momentum) ** (total - self._counted)
            self._last = self.layer.running_mean.clone()
            self._counted = total
        return super().progress()
