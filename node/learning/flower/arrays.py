"""Holds a Flower app's arrays in an `nn.Module`, so that Lepton averages them like any program's tensors."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

import numpy as np
import torch
from numpy.typing import NDArray
from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm
from torch.nn.modules.module import register_module_forward_hook

from node.learning.adapter.stand_in import StandIn
from node.learning.flower.app import FlowerError
from node.learning.training.batchnorm import ProgressTracker

_BATCH_NORM: Final = ("running_mean", "running_var", "num_batches_tracked")


class ArrayModule(StandIn):
    """Its state dict has the arrays' keys. Floating-point arrays are parameters, except BatchNorm's statistics."""

    def __init__(self, arrays: Mapping[str, NDArray[Any]]) -> None:
        super().__init__()
        self._names = _tensor_names(arrays)
        for key, name in self._names.items():
            value, is_statistic = torch.from_numpy(np.array(arrays[key])), name.rpartition(".")[2] in _BATCH_NORM
            self.add_tensor(
                name, value, is_parameter=value.is_floating_point() and value.numel() > 0 and not is_statistic
            )

    def arrays(self) -> dict[str, NDArray[Any]]:
        """The arrays in their original order and types."""
        state = self.state_dict()
        return {key: state[name].cpu().numpy() for key, name in self._names.items()}

    def assign(self, arrays: Mapping[str, NDArray[Any]]) -> None:
        """Store trained arrays. Raises `FlowerError` if they cannot be averaged."""
        if keys := sorted(arrays.keys() ^ self._names.keys()):
            raise FlowerError(f"The ClientApp must return the arrays that it receives, but `{keys[0]}` is in only one.")
        state = self.state_dict()
        for key, name in self._names.items():
            value, tensor = torch.from_numpy(np.array(arrays[key])), state[name]
            if value.shape != tensor.shape:
                shapes = f"from {tuple(tensor.shape)} to {tuple(value.shape)}"
                raise FlowerError(f"The ClientApp changed the shape of the array `{key}` {shapes}.")
            if not (tensor.is_floating_point() or name.endswith(_BATCH_NORM[2]) or (value == tensor.cpu()).all()):
                raise FlowerError(
                    f"Training changed the integer array `{key}`, which Lepton does not average. Make it a "
                    "floating-point array in the initial arrays."
                )
            tensor.copy_(value)

    @contextmanager
    def measuring_progress(self) -> Iterator[None]:
        """Set `batchnorm_progress` on exit. The layers that train are the app's own, and are matched by their means."""
        means = {name: value for name, value in self.named_buffers() if name.endswith(_BATCH_NORM[0])}
        if not means:
            yield
            return
        initial = {name: value.clone() for name, value in means.items()}
        trackers: dict[nn.Module, ProgressTracker] = {}

        def after(layer: nn.Module, inputs: Any, output: Any) -> None:
            if isinstance(layer, _BatchNorm) and layer.training and layer.track_running_stats:
                trackers.setdefault(layer, ProgressTracker(layer)).after_batch(layer, inputs, output)

        with register_module_forward_hook(after):
            yield
        progress = {name: 0.0 for name, mean in means.items() if torch.equal(mean, initial[name])}
        for tracker in trackers.values():
            trained = tracker.layer.running_mean.cpu()
            progress |= {name: tracker.progress() for name, mean in means.items() if torch.equal(mean.cpu(), trained)}
        self.batchnorm_progress = progress


def _tensor_names(arrays: Mapping[str, NDArray[Any]]) -> dict[str, str]:
    """Each array's name. In a list, two vectors followed by an integer are recognized as BatchNorm's buffers."""
    keys, values = list(arrays), list(arrays.values())
    names = {key: key for key in keys}
    for at, (mean, variance, count) in enumerate(zip(values, values[1:], values[2:], strict=False)):
        is_counter = count.dtype == np.int64 and count.ndim == 0
        is_variance = variance.dtype.kind == "f" and variance.ndim == 1 and (variance > 0).all()
        if keys[at].isdigit() and is_counter and is_variance and mean.shape == variance.shape:
            names |= {keys[at + offset]: f"{keys[at]}.{name}" for offset, name in enumerate(_BATCH_NORM)}
    return names
