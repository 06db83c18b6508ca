"""Rejects programs that differentially private training cannot protect, or would train differently than written.

Clipping bounds a row's influence only if that row leaves no state behind. And since the model sees one example at a
time, whatever compares the examples of a batch would silently stop working. These checks catch honest mistakes when a
job is proposed, checked or approved. They never run during a job, where other members would see a failure.
"""

import math
from contextlib import ExitStack
from functools import partial
from typing import Any, Final

import numpy as np
import torch
from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm

from node.base.limits import GROUP_IDS
from node.learning.data.batches import Batches
from node.learning.data.collation import tensors_in
from node.learning.data.persons import NO_GROUP_IDS
from node.learning.data.rows import Rows
from node.learning.program.devices import place
from node.learning.program.errors import ProgramError
from node.learning.program.loader import format_names, program_function
from node.learning.program.modes import training_mode
from node.learning.program.seeding import seed_everything
from node.learning.spec.preprocessing import width_of
from node.learning.spec.recipe import Recipe
from node.learning.training.losses import Loss
from node.learning.training.private_gradients import ExampleGradients
from node.learning.training.private_weights import divides_by_weights

PROBE_ROWS: Final = 8
_REPEAT_TOLERANCE: Final = 1e-3
_GRADIENT_TOLERANCE: Final = 0.03
"""Several times the rounding error of bfloat16."""
_UNCHANGED_SHARE_MIN: Final = 0.25
"""If one of two separate examples is replaced, at least half of a layer's values stay the same."""
_FUNCTIONS_REJECTED: Final = {
    "train": "Lepton must run the training loop to clip each example's gradient",
    "collate": "it could make one example's input depend on the others",
}


def require_private(recipe: Recipe, network: nn.Module, loss_of: Loss, rows: Rows | None) -> None:
    """Raise `ProgramError` unless the program is fit for a private job. Discard the network afterwards.

    The program runs on the device that training will use. One with `load_data` is tried on some of `rows`. If there are
    none, it gets only the checks that need no data.
    """
    for name, reason in _FUNCTIONS_REJECTED.items():
        if program_function(recipe, name) is not None:
            raise _incompatible(f"it defines `{name}`, and {reason}. Remove the function")
    if recipe.privacy_unit == GROUP_IDS and program_function(recipe, GROUP_IDS) is None:
        raise ProgramError(NO_GROUP_IDS)
    with training_mode(place(network), recipe):
        require_supported_layers(network)
        if (batches := _probe_batches(recipe, rows, next(network.parameters()).device)) is not None:
            require_independent(network, ExampleGradients(network, batches, loss_of))


def require_independent(network: nn.Module, examples: ExampleGradients) -> None:
    """Raise `ProgramError` if one of the `PROBE_ROWS` examples affects another. Discard the network afterwards."""
    _require_stateless(network, examples)
    # The comparison below would find this only if the examples happen to have different classes.
    if divides_by_weights(examples):
        raise _incompatible(
            "a mean that is weighted by class divides each example's weight out again. Remove `weight` from the loss, "
            "and use `class_weights`, which apply after clipping"
        )
    if not _is_random(examples):
        _require_separable(network, examples)
        return
    # Dropout masks differ between a batch and its examples. cuDNN has no backward pass for an RNN in eval mode.
    network.eval()
    with torch.backends.cudnn.flags(enabled=False):
        _require_separable(network, examples, is_random=_is_random(examples))


def _probe_batches(recipe: Recipe, rows: Rows | None, device: torch.device) -> Batches | None:
    """Return `PROBE_ROWS` examples: random ones if the recipe declares columns, otherwise some of `rows`."""
    if not recipe.uses_load_data:
        generator = np.random.default_rng(0)
        features: Any = generator.standard_normal((PROBE_ROWS, width_of(recipe)), np.float32)
        classes = np.arange(PROBE_ROWS) % (len(recipe.classes) or 2)
        labels: Any = classes if recipe.is_classification else generator.standard_normal(PROBE_ROWS)
    elif rows is not None:
        sample = rows.part(np.linspace(0, rows.count - 1, PROBE_ROWS).astype(np.int64).tolist())
        features, labels = sample.examples, sample.labels
    else:
        return None
    return Batches(recipe, features, labels, None, "", device, lambda _line: None)


def require_supported_layers(network: nn.Module) -> None:
    """Raise `ProgramError` for a layer that mixes examples or records them. The network must be in training mode."""
    batch_norms = {name: layer for name, layer in network.named_modules() if isinstance(layer, _BatchNorm)}
    mixing = {name: layer for name, layer in batch_norms.items() if layer.training or layer.running_mean is None}
    if names := [name for name, layer in mixing.items() if not layer.affine or layer.running_mean is None]:
        raise _incompatible(
            f"BatchNorm ({format_names(names)}) mixes the examples of a batch, and cannot be frozen without `affine` "
            "and `track_running_stats`. Use GroupNorm or LayerNorm instead"
        )
    if mixing:
        raise _incompatible(
            f"BatchNorm ({format_names(list(mixing))}) mixes the examples of a batch. Freeze each such layer with "
            "layer.requires_grad_(False) when you build the model, which keeps its pretrained statistics. Without "
            "pretrained statistics, use GroupNorm or LayerNorm instead"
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


def _require_stateless(network: nn.Module, examples: ExampleGradients) -> None:
    """Require that training on some examples changes no tensor, and not the loss of a later example."""
    buffers = {name: value.clone() for name, value in network.named_buffers()}
    parameters = {name: value.detach().clone() for name, value in network.named_parameters() if value.requires_grad}
    first, *_, again = (_loss(examples, row) for row in (*range(PROBE_ROWS), 0))
    if changed := [name for name, value in network.named_buffers() if not _is_same(value, buffers.get(name))]:
        raise _incompatible(
            f"training changes the buffers {format_names(changed)}, which get no noise. Keep them constant, such as "
            "with track_running_stats=False"
        )
    if changed := [name for name, old in parameters.items() if not _is_same(network.get_parameter(name), old)]:
        raise _incompatible(
            f"the forward pass changes the parameters {format_names(changed)} without noise. Leave their values to "
            "the optimizer"
        )
    if math.isfinite(first) and not math.isclose(first, again, rel_tol=_REPEAT_TOLERANCE, abs_tol=1e-6):
        raise _incompatible(
            "an example's loss depends on the examples before it. Keep no state between calls, such as a hidden state "
            "or a running mean, and draw random numbers from the global generators"
        )


def _require_separable(network: nn.Module, examples: ExampleGradients, *, is_random: bool = False) -> None:
    """Require that a batch's gradient is the mean of its examples' gradients. A random one only needs them nonzero."""
    rows = torch.arange(PROBE_ROWS)
    whole = examples.of_batch(rows)[0].nan_to_num(0, 0, 0)
    total, scale = torch.zeros_like(whole), 0.0
    for row in torch.split(rows, 1):
        gradient = examples.of_example(row)[0]
        if not gradient.isfinite().all():
            # Training reports such rows.
            return
        total += gradient
        scale += float(gradient.norm()) / PROBE_ROWS
    if (is_random and scale) or torch.dist(whole, total / PROBE_ROWS) <= _GRADIENT_TOLERANCE * scale:
        return
    if torch.dist(whole, total) <= _GRADIENT_TOLERANCE * scale * PROBE_ROWS and whole.norm() > total.norm() / 2:
        raise _incompatible("`loss` must return the mean of the examples' separate losses, not their sum")
    if (name := _mixing_layer(network, examples)) is not None:
        raise _incompatible(
            f"in `{name}`, one example's output depends on the other examples in its batch. Compute nothing across the "
            "batch dimension, and set batch_first=True in attention and recurrent layers"
        )
    raise _incompatible(
        "one example's loss depends on the other examples in its batch, as with a Cox, ranking or contrastive loss, or "
        "a mean that is weighted by class or over all tokens. Define `loss` to compute each example's loss "
        'separately (reduction="none"), and return their plain mean. To weight classes, use `class_weights` instead of '
        "weights in the loss, which clipping would cancel"
    )


def _mixing_layer(network: nn.Module, examples: ExampleGradients) -> str | None:
    """Name the first layer to turn separate inputs into outputs that all change when one example is replaced."""
    calls: list[tuple[str, torch.Tensor, torch.Tensor]] = []

    def record(name: str, _layer: nn.Module, inputs: Any, outputs: Any) -> None:
        tensors = [next(tensors_in(value), None) for value in (inputs, outputs)]
        if tensors[0] is not None and tensors[1] is not None and tensors[1].ndim:
            calls.append((name, tensors[0].detach().clone(), tensors[1].detach().clone()))

    with ExitStack() as hooks:
        for name, layer in network.named_modules():
            if not isinstance(layer, torch.jit.ScriptModule):
                hooks.enter_context(layer.register_forward_hook(partial(record, name or type(layer).__name__)))
        for other in (1, 2):
            seed_everything(0)
            examples.of_batch(torch.tensor([0, other]))
    half = len(calls) // 2
    for (name, inputs, outputs), (_, new_inputs, new_outputs) in zip(calls[:half], calls[half:], strict=False):
        if _is_separate(inputs, new_inputs) and not _is_separate(outputs, new_outputs):
            return name
    return None


def _is_separate(first: torch.Tensor, second: torch.Tensor) -> bool:
    return first.shape != second.shape or float((first == second).float().mean()) >= _UNCHANGED_SHARE_MIN


def _is_random(examples: ExampleGradients) -> bool:
    return any(_loss(examples, row, seed=1) != _loss(examples, row, seed=2 + row) for row in range(PROBE_ROWS))


def _loss(examples: ExampleGradients, row: int, seed: int = 0) -> float:
    seed_everything(seed)
    return examples.of_example(torch.tensor([row]))[1].item()


def _is_same(value: torch.Tensor, before: torch.Tensor | None) -> bool:
    return before is not None and torch.equal(value, before)


def _incompatible(reason: str) -> ProgramError:
    return ProgramError(f"This program cannot train with [privacy]: {reason}.")
