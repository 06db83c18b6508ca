"""A job's loss: the program's own, or the default for its label."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import torch
from torch import nn

from node.learning.program.errors import ProgramError
from node.learning.program.loader import program_function, wrap_program_errors
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.recipe import Recipe
from node.learning.training.cox import cox_loss
from node.learning.training.forward import call_model, outputs_of, shaped

Loss = Callable[[nn.Module, Any, Any, torch.Tensor | None], torch.Tensor]
"""Maps (network, inputs, targets, weights) to the mean loss. Without a label, `inputs` is the whole batch."""


def loss_function(recipe: Recipe) -> Loss:
    """Return the function that computes a batch's mean loss. It raises `ProgramError`."""
    if (custom := program_function(recipe, "loss")) is not None:
        return partial(custom_loss, custom)
    return _model_loss if recipe.label is None else partial(_default_loss, recipe)


def custom_loss(
    custom: Callable[..., Any], network: nn.Module, inputs: Any, targets: Any, _weights: torch.Tensor | None
) -> torch.Tensor:
    """With its first argument bound, the `Loss` of a function `loss(model, batch)`."""
    with wrap_program_errors("loss"):
        loss = custom(network, inputs if targets is None else (inputs, targets))
    if not _is_loss(loss):
        raise ProgramError("loss(model, batch) must return a scalar tensor that depends on the model's parameters.")
    return loss.reshape(())  # type: ignore[no-any-return]


def _model_loss(network: nn.Module, batch: Any, _targets: None, _weights: torch.Tensor | None) -> torch.Tensor:
    """The loss that a model computes itself, as Hugging Face models do if the batch has `labels`."""
    outputs = call_model(network, batch) if isinstance(batch, Mapping) else None
    loss: Any = outputs.get("loss") if isinstance(outputs, Mapping) else getattr(outputs, "loss", None)
    if not _is_loss(loss):
        raise ProgramError(
            "The job has no label, so the program must define loss(model, batch), unless its examples are dicts and "
            "its model returns a `loss`."
        )
    return loss.reshape(())  # type: ignore[no-any-return]


def _is_loss(loss: Any) -> bool:
    return isinstance(loss, torch.Tensor) and loss.numel() == 1 and (loss.requires_grad or not torch.is_grad_enabled())


def _default_loss(
    recipe: Recipe, network: nn.Module, inputs: Any, targets: torch.Tensor, weights: torch.Tensor | None
) -> torch.Tensor:
    outputs = shaped("The model", outputs_of(network, inputs, recipe), len(targets), recipe, targets)
    if isinstance(recipe.label, Survival):
        return cox_loss(outputs, targets, weights)
    if weights is None:
        return _label_loss(recipe, outputs, targets, "mean")
    return (_label_loss(recipe, outputs, targets, "none").reshape(len(weights), -1).mean(1) * weights).mean()


def _label_loss(recipe: Recipe, outputs: torch.Tensor, targets: torch.Tensor, reduction: str) -> torch.Tensor:
    if isinstance(recipe.label, Numeric):
        return nn.functional.mse_loss(outputs, targets.to(outputs.dtype), reduction=reduction)
    if recipe.classes:
        if targets.ndim > 1:
            is_soft = targets.shape == outputs.shape
            targets = targets.to(outputs.dtype) if is_soft else class_indices(outputs, targets)
        with wrap_program_errors("the cross-entropy loss"):
            return nn.functional.cross_entropy(outputs, targets, reduction=reduction)
    positive = torch.tensor(recipe.training.positive_weight, device=outputs.device)
    return nn.functional.binary_cross_entropy_with_logits(outputs, targets, pos_weight=positive, reduction=reduction)


def class_indices(outputs: torch.Tensor, targets: torch.Tensor) -> torch.Tensor:
    """Convert class probabilities or a mask to indices, in the shape of `outputs` without the class dimension."""
    if targets.shape == outputs.shape:
        return targets.float().argmax(1)
    return targets.long().reshape(len(outputs), *outputs.shape[2:])
