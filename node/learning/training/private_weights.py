"""The weights of a private job's rows, and the search for weights that clipping would cancel.

Class weights are divided by the largest, which is public, so that `private_clipping` applies them after clipping.
Sample weights have no public maximum, and dividing by a member's largest would let one row change how the others count.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import numpy as np
import torch
from torch import nn
from torch.overrides import TorchFunctionMode

from node.base.ml.ports import LearnerError
from node.learning.data.arrays import Floats
from node.learning.program.loader import program_function
from node.learning.spec.recipe import Recipe
from node.learning.training.losses import Loss
from node.learning.training.private_gradients import ExampleGradients, PrivateBatches

_PROGRAM_REMEDY: Final = (
    "Remove the weights from the loss, and set `class_weights` or `positive_weight` in [recipe.training], which apply "
    "after clipping."
)
_COLUMN_REMEDY: Final = (
    "Divide the weight column by a public constant at all members, because only weights of at most 1 apply after "
    "clipping."
)
_PROBE_COPIES: Final = 2
"""A batch of two survives a model's `squeeze()`."""
_CLASS_LOSSES: Final = ("cross_entropy", "nll_loss")
_PRODUCTS: Final = ("mul", "mul_", "multiply", "__mul__", "__rmul__", "__imul__")


class RowWeights:
    """How a table model or a program weights its rows in a private job."""

    def __init__(self, recipe: Recipe, labels: Floats | None, sample_weights: Floats | None) -> None:
        """Held-out and unlabelled rows have `sample_weights` of 0. `labels` is None unless each row has one."""
        self._has_own_loss = recipe.label is None or program_function(recipe, "loss") is not None
        self._has_column = recipe.weight is not None and not recipe.uses_load_data and not self._has_own_loss
        if self._has_own_loss and sample_weights is not None:
            # A program's `loss` ignores sample weights, as in other jobs, but held-out rows still count as zero.
            sample_weights = (sample_weights > 0).astype(np.float64)
        self._sample_weights = sample_weights
        self.values = sample_weights
        """The product of each row's sample weight and scaled class weight, or None if all are 1."""
        self.recipe = recipe
        """The recipe for the loss, which must not apply `positive_weight` again."""
        self.is_weighted = self._has_column
        """Whether the job has weights besides 0 and 1. Their values don't affect this."""
        by_class = _class_weights(recipe)
        if labels is not None and by_class.min() < by_class.max():
            scaled = (by_class / by_class.max())[labels.astype(np.int64)]
            self.values = scaled if sample_weights is None else scaled * sample_weights
            training = recipe.training.model_copy(update={"positive_weight": 1.0})
            self.recipe = recipe.model_copy(update={"training": training})
            self.is_weighted = True

    def remedy(self, network: nn.Module, batches: PrivateBatches, loss_of: Loss) -> str | None:
        """What to change, if the job has weights that apply before clipping."""
        if self._has_own_loss:
            return _PROGRAM_REMEDY if weights_examples(network, batches, loss_of) else None
        if self._has_column and self._sample_weights is not None:
            used = self._sample_weights[self._sample_weights > 0]
            if len(used) and used.max() > max(used.min(), 1):
                return _COLUMN_REMEDY
        return None


def _class_weights(recipe: Recipe) -> Floats:
    if recipe.classes:
        return np.array([recipe.training.class_weights.get(name, 1.0) for name in recipe.classes])
    return np.array([1.0, recipe.training.positive_weight])


def weights_examples(network: nn.Module, batches: PrivateBatches, loss_of: Loss) -> bool:
    """Whether the loss weights whole examples, as far as one forward pass shows. It never raises `LearnerError`."""
    detector = _WeightDetector()
    with suppress(LearnerError):
        inputs, targets, _ = batches.take(torch.zeros(_PROBE_COPIES, dtype=torch.int64))
        with detector:
            loss_of(network, inputs, targets, None)
    return detector.has_weights


def divides_by_weights(examples: ExampleGradients) -> bool:
    """Whether the loss is a mean that is weighted by class. An example's weight then cancels in its own loss."""
    detector = _WeightDetector()
    with detector:
        examples.of_batch(torch.zeros(_PROBE_COPIES, dtype=torch.int64))
    return detector.has_weighted_mean


class _WeightDetector(TorchFunctionMode):
    """Notices a weight that is passed to one of PyTorch's loss functions, or multiplied with its result.

    Weights of pixels or tokens don't count. They change the direction of an example's gradient, which clipping keeps.
    """

    def __init__(self) -> None:
        super().__init__()
        self.has_weights = False
        self.has_weighted_mean = False
        self._losses: list[torch.Tensor] = []

    def __torch_function__(
        self,
        function: Callable[..., Any],
        _types: Any,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        options = kwargs or {}
        result = function(*args, **options)
        name = getattr(function, "__name__", "")
        if name.endswith("_loss") or "cross_entropy" in name:
            if args and _has_weight_argument(name, args[0], options):
                self.has_weights = True
                self.has_weighted_mean |= _is_weighted_mean(name, args, options)
            self._losses.append(result)
        elif name in _PRODUCTS and all(map(_is_per_example, args)):
            self.has_weights |= any(factor is loss for factor in args for loss in self._losses)
        return result


def _has_weight_argument(name: str, outputs: Any, options: Mapping[str, Any]) -> bool:
    weight = options.get("weight")
    if name in _CLASS_LOSSES:
        has_one_label = outputs.ndim == 2 and len(outputs) == _PROBE_COPIES
        return has_one_label and weight is not None and bool(weight.min() != weight.max())
    positive = options.get("pos_weight")
    is_weighted = weight is not None or (positive is not None and bool((positive != 1).any()))
    return is_weighted and _is_per_example(outputs)


def _is_weighted_mean(name: str, arguments: Sequence[Any], options: Mapping[str, Any]) -> bool:
    if name not in _CLASS_LOSSES or options.get("reduction", "mean") != "mean":
        return False
    # With class probabilities as targets, PyTorch takes the plain mean.
    return len(arguments) > 1 and not arguments[1].is_floating_point()


def _is_per_example(value: Any) -> bool:
    return isinstance(value, torch.Tensor) and value.numel() == _PROBE_COPIES
