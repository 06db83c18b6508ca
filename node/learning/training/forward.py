"""Runs a model on a batch, and validates the shape of its outputs."""

import inspect
import math
from collections.abc import Mapping
from typing import Any, Final
from weakref import WeakSet

import torch
from torch import nn

from node.base.messages import Message
from node.learning.data.collation import map_tensors, tensors_in
from node.learning.program.errors import ProgramError
from node.learning.program.loader import program_function, wrap_program_errors
from node.learning.spec.models import Program
from node.learning.spec.recipe import WITHOUT_LABEL, Recipe

_needs_cast: Final[WeakSet[nn.Module]] = WeakSet()
"""Models that failed on inputs of another floating-point type than their parameters."""


def call_model(network: nn.Module, inputs: Any) -> Any:
    """Call a program's model. Raises `ProgramError`.

    Floating-point inputs are converted to the parameters' type only if the model rejects them as they are, because a
    model that converts them itself may depend on their precision.
    """
    with wrap_program_errors("the model"):
        if network not in _needs_cast:
            try:
                return _call(network, inputs)
            except RuntimeError:
                dtype = next(network.parameters()).dtype
                if all(value.dtype == dtype for value in tensors_in(inputs) if value.is_floating_point()):
                    raise
        dtype = next(network.parameters()).dtype
        outputs = _call(network, map_tensors(lambda x: x.to(dtype) if x.is_floating_point() else x, inputs))
        _needs_cast.add(network)
        return outputs


def _call(network: nn.Module, inputs: Any) -> Any:
    """Unpack a dict or tuple if `forward` takes its fields as separate arguments."""
    if not isinstance(inputs, Mapping | tuple) or isinstance(network, torch.jit.ScriptModule):
        return network(inputs)
    parameters = inspect.signature(network.forward).parameters
    kinds = [parameter.kind for parameter in parameters.values()]
    required = [
        parameter
        for parameter in parameters.values()
        if parameter.default is parameter.empty and parameter.kind <= parameter.POSITIONAL_OR_KEYWORD
    ]
    if isinstance(inputs, tuple):
        return network(inputs) if len(required) == len(kinds) == 1 else network(*inputs)
    if any(parameter.name not in inputs for parameter in required):
        return network(inputs)
    # A batch may hold fields that are not meant for the model, such as targets and file names.
    takes_any = inspect.Parameter.VAR_KEYWORD in kinds
    return network(**{key: value for key, value in inputs.items() if takes_any or key in parameters})


def outputs_of(network: nn.Module, inputs: Any, recipe: Recipe) -> Any:
    """Run the forward pass on a batch's inputs."""
    if not isinstance(recipe.model, Program):
        return network(inputs)
    outputs = call_model(network, inputs)
    # Hugging Face models return an object with a `logits` attribute.
    return getattr(outputs, "logits", outputs)


def scores_of(network: nn.Module, inputs: Any, rows: int, recipe: Recipe, targets: Any = None) -> torch.Tensor:
    """Compute a labelled job's logits or regression values, with the program's `predict` if it has one."""
    if (custom := program_function(recipe, "predict")) is None:
        return shaped("The model", outputs_of(network, inputs, recipe), rows, recipe, targets)
    with wrap_program_errors("predict"):
        # Withhold the targets, so that metrics reflect performance on unlabelled rows.
        outputs = custom(network, (inputs, None))
        scores = outputs[0] if isinstance(outputs, tuple) else outputs
    return shaped("predict", scores, rows, recipe, targets)


def free_outputs(network: nn.Module, batch: Any, recipe: Recipe) -> Any:
    """Compute the outputs of a job without a label, which can have any structure."""
    if (custom := program_function(recipe, "predict")) is not None:
        with wrap_program_errors("predict"):
            return custom(network, batch)
    return outputs_of(network, batch[0] if isinstance(batch, tuple | list) else batch, recipe)


def shaped(source: str, outputs: Any, rows: int, recipe: Recipe, targets: torch.Tensor | None) -> torch.Tensor:
    """Return a labelled job's outputs, in at least float32 and in the shape that the targets need.

    That is the targets' shape, with a dimension for the classes after the first. Raises `ProgramError`.
    """
    classes = (len(recipe.classes),) if recipe.classes else ()
    shape: tuple[int, ...] = (rows, *classes)
    is_tensor = isinstance(outputs, torch.Tensor)
    if targets is None:
        is_map = is_tensor and outputs.shape[: len(shape)] == shape and outputs.numel() != math.prod(shape)
        shape = tuple(outputs.shape) if is_map and recipe.uses_load_data and recipe.is_classification else shape
    elif targets.ndim > 1:
        # Targets with a dimension for the classes are probabilities, and a mask may have a channel dimension.
        has_channel = bool(classes) and is_tensor and targets.ndim == outputs.ndim
        shape = (*shape, *targets.shape[1 + has_channel :])
    is_flat = len(shape) == 1 + len(classes)
    if (
        not is_tensor
        or outputs.numel() != math.prod(shape)
        # `squeeze()` also removes a batch dimension of one.
        or (rows > 1 and outputs.shape[:1] != (rows,))
        or not (is_flat or outputs.squeeze().shape == tuple(size for size in shape if size != 1))
    ):
        actual = tuple(outputs.shape) if is_tensor else type(outputs).__name__
        advice = (
            Message.of(" For other outputs, {without_label}.", without_label=WITHOUT_LABEL)
            if recipe.uses_load_data
            else ""
        )
        raise ProgramError(
            Message.of(
                "{source} must return a tensor of shape {shape} for a batch of {rows}, got {actual}.{advice}",
                source=source,
                shape=shape,
                rows=rows,
                actual=actual,
                advice=advice,
            )
        )
    result: torch.Tensor = outputs.reshape(shape)
    return result.float() if result.dtype in (torch.float16, torch.bfloat16) else result
