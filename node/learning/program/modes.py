"""Switches a model between training and evaluation mode."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from torch import nn

from node.learning.program.loader import wrap_program_errors
from node.learning.program.modules import is_frozen
from node.learning.spec.recipe import Recipe


def set_mode(module: nn.Module, *, training: bool) -> nn.Module:
    """Call `train()` or `eval()`, which a program may override, and return the module. Raises `ProgramError`."""
    with wrap_program_errors("the model's train()" if training else "the model's eval()"):
        # An override often forgets to return the module.
        (module.train if training else module.eval)()
    return module


def overrides_modes(module: nn.Module) -> bool:
    """Whether any layer has its own `train` or `eval`, which may do more than set a flag."""
    return any(
        getattr(getattr(layer, name), "__func__", None) is not getattr(nn.Module, name)
        for layer in module.modules()
        for name in ("train", "eval")
    )


def merged_in_forward(module: nn.Module) -> list[str]:
    """Name the frozen weights of attention layers that have an adapter.

    `nn.MultiheadAttention` reads its weights directly, so PEFT merges the adapter into them for each forward pass.
    Taking it out again leaves rounding errors.
    """
    return [
        name
        for prefix, layer in module.named_modules()
        if isinstance(layer, nn.MultiheadAttention)
        and type(layer.out_proj).forward is not nn.Linear.forward
        and any(value.requires_grad for value in layer.out_proj.parameters())
        for name, value in layer.named_parameters(prefix)
        if name.endswith("weight") and not value.requires_grad
    ]


@contextmanager
def training_mode(module: nn.Module, recipe: Recipe | None = None) -> Iterator[None]:
    """Put the module in training mode. Frozen normalization layers keep their statistics, even after `model.train()`.

    `requires_grad` flags are restored on exit, because `build_model` determines which parameters are saved.
    """
    trainable = [(value, value.requires_grad) for value in module.parameters()]
    frozen = [layer for layer in module.modules() if is_frozen(layer)]
    set_mode(module, training=True)
    with ExitStack() as hooks:
        for layer in frozen:
            if recipe is not None and not recipe.follows_pytorch:
                layer.eval()
            if getattr(layer, "running_mean", None) is not None:
                layer.training = False
                if not isinstance(layer, torch.jit.ScriptModule):
                    hooks.enter_context(layer.register_forward_pre_hook(_keep_statistics))
        for layer in module.modules():
            if isinstance(layer, nn.RNNBase) and not layer.dropout:
                # cuDNN has no backward pass in evaluation mode, and without dropout both modes compute the same.
                layer.training = True
        yield
    # A program's own loop may end in evaluation mode, in which an adapter can be merged into a weight.
    set_mode(module, training=True)
    for value, flag in trainable:
        value.requires_grad_(flag)


def _keep_statistics(layer: nn.Module, _inputs: Any) -> None:
    layer.training = False
