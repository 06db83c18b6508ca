"""Rejects programs that differentially private training cannot protect.

Clipping bounds a row's influence only if that row affects no other row's gradient. These checks catch honest mistakes
when a job is proposed, checked or approved. They never run during a job, where other members would see a failure.
"""

import math
from typing import Any, Final

import numpy as np
import torch
from opacus import GradSampleModule
from opacus.validators import ModuleValidator
from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm

from node.learning.data.batches import Batches
from node.learning.data.table import Rows
from node.learning.program.loader import ProgramError, format_names, program_function
from node.learning.program.modes import training_mode
from node.learning.program.seeding import seed_everything
from node.learning.spec.preprocessing import width_of
from node.learning.spec.recipe import Recipe
from node.learning.training.losses import Loss
from node.learning.training.private import ExampleGradients, opacus_hooks

PROBE_ROWS: Final = 4
_TOLERANCE: Final = 1e-3
_FUNCTIONS_REJECTED: Final = {
    "train": "Lepton must run the training loop to clip each example's gradient",
    "collate": "it could make one example's input depend on the others",
}


def require_private(recipe: Recipe, network: nn.Module, loss_of: Loss, rows: Rows | None) -> None:
    """Raise `ProgramError` unless the program is fit for a private job. Discard the network afterwards.

    A program with `load_data` is tried on some of `rows`. If there are none, it gets only the checks that need no data.
    """
    for name, reason in _FUNCTIONS_REJECTED.items():
        if program_function(recipe, name) is not None:
            raise _incompatible(f"it defines `{name}`, and {reason}. Remove the function")
    with training_mode(network, recipe):
        _require_supported_layers(network)
        if (batches := _probe_batches(recipe, rows)) is None:
            return
        buffers = {name: value.clone() for name, value in network.named_buffers()}
        parameters = {name: value.detach().clone() for name, value in network.named_parameters() if value.requires_grad}
        with opacus_hooks(network):
            examples = ExampleGradients(recipe, network, batches, loss_of)
            examples.compute(torch.arange(batches.rows))
            if changed := [name for name, value in network.named_buffers() if not _is_same(value, buffers.get(name))]:
                raise _incompatible(f"training changes the buffers {format_names(changed)}, which get no noise")
            if changed := [name for name, old in parameters.items() if not _is_same(network.get_parameter(name), old)]:
                raise _incompatible(f"the forward pass changes the parameters {format_names(changed)} without noise")
            _require_independent(examples)
            _require_complete(examples)
    if program_function(recipe, "loss") is not None:
        _require_mean_loss(network, loss_of, batches)


def _probe_batches(recipe: Recipe, rows: Rows | None) -> Batches | None:
    """Return 2 * `PROBE_ROWS` examples: random ones if the recipe declares columns, otherwise some of `rows`."""
    count = 2 * PROBE_ROWS
    if not recipe.uses_load_data:
        generator = np.random.default_rng(0)
        features: Any = generator.standard_normal((count, width_of(recipe)), np.float32)
        # Each batch has several classes, and replacing row i with row i + PROBE_ROWS changes its class.
        classes = (np.arange(count) + np.arange(count) // PROBE_ROWS) % (len(recipe.classes) or 2)
        labels: Any = classes if recipe.is_classification else generator.standard_normal(count)
    elif rows is not None:
        sample = rows.part(np.linspace(0, rows.count - 1, count).astype(np.int64).tolist())
        features, labels = sample.examples, sample.labels
    else:
        return None
    return Batches(recipe, features, labels, None, "", torch.device("cpu"), lambda _line: None)


def _require_supported_layers(network: nn.Module) -> None:
    # Opacus skips layers without trainable parameters, but those use batch statistics too unless they are frozen.
    if names := [
        name
        for name, layer in network.named_modules()
        if isinstance(layer, _BatchNorm) and (layer.training or layer.running_mean is None)
    ]:
        raise _incompatible(
            f"BatchNorm ({format_names(names)}) mixes the examples of a batch. Use GroupNorm or LayerNorm instead"
        )
    if names := [
        name or type(layer).__name__
        for name, layer in network.named_modules()
        if isinstance(layer, nn.Embedding | nn.EmbeddingBag) and layer.max_norm and layer.weight.requires_grad
    ]:
        raise _incompatible(
            f"`max_norm` ({format_names(names)}) rescales the embeddings that your examples use, without noise. "
            "Remove it"
        )
    if errors := [*ModuleValidator.validate(network), *GradSampleModule.validate(network)]:
        raise _incompatible(f"Opacus rejects the model: {str(errors[0]).rstrip('. ')}")


def _require_independent(examples: ExampleGradients) -> None:
    """Replace each example in turn, and require that the others' gradients stay the same."""

    def gradients_of(rows: list[int]) -> torch.Tensor:
        # The same seed gives the same dropout masks.
        seed_everything(0)
        return examples.compute(torch.tensor(rows))[0]

    rows = list(range(PROBE_ROWS))
    expected = gradients_of(rows)
    for replaced in rows:
        actual = gradients_of([row + PROBE_ROWS * (row == replaced) for row in rows])
        if not all(_is_close(actual[row], expected[row]) for row in rows if row != replaced):
            raise _incompatible(
                "one example's gradient depends on the other examples in its batch. Use a model and a loss that "
                "treat each example separately (a Cox, ranking or contrastive loss does not), with examples along "
                "the first dimension of every layer's input"
            )


def _require_complete(examples: ExampleGradients) -> None:
    """Require that the per-example gradients add up to the batch's. Opacus sees only what passes through a layer."""
    mean = examples.compute(torch.arange(PROBE_ROWS))[0].mean(0)
    expected = [torch.zeros_like(value) if value.grad is None else value.grad for value in examples.parameters]
    if not _is_close(mean, torch.cat([gradient.reshape(-1) for gradient in expected]).double()):
        raise _incompatible(
            "Opacus cannot compute its per-example gradients. Use each parameter only by calling the layer that "
            "owns it, and replace a penalty in `loss` with weight_decay"
        )


def _require_mean_loss(network: nn.Module, loss_of: Loss, batches: Batches) -> None:
    """Require that the loss does not depend on how the examples are divided into batches."""
    network.eval()
    rows = torch.arange(batches.rows)
    whole, again, *singles = (loss_of(network, *batches.take(part)).item() for part in (rows, rows, *rows[:, None]))
    if whole != again:
        # A random loss can't be compared.
        return
    if not math.isclose(whole, sum(singles) / len(singles), rel_tol=_TOLERANCE, abs_tol=1e-6):
        raise _incompatible("`loss` must return the mean of the examples' separate losses")


def _is_close(actual: torch.Tensor, expected: torch.Tensor) -> bool:
    actual, expected = actual.nan_to_num(0, 0, 0), expected.nan_to_num(0, 0, 0)
    return bool(torch.dist(actual, expected) <= _TOLERANCE * torch.linalg.vector_norm(expected))


def _is_same(value: torch.Tensor, before: torch.Tensor | None) -> bool:
    return before is not None and torch.equal(value, before)


def _incompatible(reason: str) -> ProgramError:
    return ProgramError(f"This program cannot train with [privacy]: {reason}.")
