"""The `loss` and the `class_weights` of `lepton.private`."""

from collections.abc import Callable, Mapping
from typing import Any, Final

import torch

from node.learning.script.environment import ScriptError

_LABEL_KEYS: Final = ("labels", "label")

LossFunction = Callable[[Any, Any], torch.Tensor]


class ClassWeights:
    """Gives each example the weight of its class, divided by the largest weight. Methods raise `ScriptError`."""

    def __init__(self, weights: Any) -> None:
        try:
            values = torch.as_tensor(weights, dtype=torch.float64, device="cpu").detach()
        except TypeError, ValueError, RuntimeError:
            values = torch.empty(0)
        if values.ndim != 1 or len(values) < 2:
            raise ScriptError(
                "`class_weights` must be a list or tensor with one number for each class, such as [1, 9] for the "
                "labels 0 and 1."
            )
        if not values.isfinite().all() or values.min() < 0 or values.max() == 0:
            raise ScriptError("`class_weights` must be finite and not negative, and at least one must be positive.")
        self._scaled = values / values.max()

    def of(self, batch: Any, rows: int) -> torch.Tensor:
        """Return the weights of a batch's `rows` examples."""
        labels = _labels_in(batch)
        if not isinstance(labels, torch.Tensor) or labels.numel() != rows:
            raise ScriptError(
                "With `class_weights`, each example must be a pair (inputs, label) or a dict with `labels` or `label`, "
                "and that label must be one class index. Weight pixels or tokens in the loss instead."
            )
        labels = labels.detach().cpu().reshape(rows).double()
        classes = len(self._scaled)
        if not torch.isin(labels, torch.arange(classes, dtype=torch.float64)).all():
            raise ScriptError(
                f"`class_weights` has {classes} weights, but a label is not an integer from 0 to {classes - 1}. Give "
                "each class a weight."
            )
        return self._scaled[labels.long()]


def _labels_in(batch: Any) -> Any:
    if isinstance(batch, Mapping):
        return next((batch[key] for key in _LABEL_KEYS if key in batch), None)
    if isinstance(batch, tuple) and len(batch) == 2:
        return batch[1]
    return None
