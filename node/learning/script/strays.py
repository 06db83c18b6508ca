"""Finds the parameters that a script's optimizers train, but that are not part of the model that is averaged."""

import gc
import inspect
from collections.abc import Iterable, Iterator, Sequence
from typing import Any
from weakref import WeakValueDictionary

import torch
from torch import nn
from torch.optim.optimizer import register_optimizer_step_post_hook
from torch.utils.hooks import RemovableHandle

from node.learning.program.loader import format_names
from node.learning.script.environment import ScriptError

Local = bool | nn.Module | torch.Tensor | Iterable[nn.Module | torch.Tensor]
"""What a script trains outside its model on purpose. True allows anything."""


class StrayParameters:
    """Watches the steps of all optimizers in the process."""

    def __init__(self, model: nn.Module, local: Local, kept: Iterable[nn.Module] = ()) -> None:
        """`kept` modules count as local. Raises `ScriptError` if `local` is invalid."""
        self._model, self._allows_all = model, local is True
        self._stepped: WeakValueDictionary[int, torch.Tensor] = WeakValueDictionary()
        self._local: list[Any] = [] if isinstance(local, bool) else [local]
        if isinstance(local, Iterable) and not isinstance(local, nn.Module | torch.Tensor):
            self._local = list(local)
        own = places([model])
        for entry in self._local:
            if not isinstance(entry, nn.Module | torch.Tensor):
                raise ScriptError(
                    f"`local` takes modules and tensors, or True, got {type(entry).__name__}. For the names of the "
                    "model's own tensors, use `exclude`."
                )
            if (declared := places([entry])) and declared <= own:
                raise ScriptError(
                    f"The {type(entry).__name__} in `local` is part of the model. To keep it at this member, list it "
                    "in `exclude` instead."
                )
        self.declared = tuple(self._local)
        """The entries of `local`."""
        self._local += kept

    def watching(self) -> RemovableHandle:
        """A context manager that records the parameters that are trained."""
        return register_optimizer_step_post_hook(self._on_step)

    def problem(self) -> str | None:
        """Describe the parameters that were trained, and are neither the model's nor declared as local."""
        if not self._strays():
            return None
        # What a round optimizes and then discards, such as an adversarial example, is no part of a model.
        gc.collect()
        if not (strays := self._strays()):
            return None
        return (
            f"An optimizer trains {format_names(_names(strays))}, which the model given to lepton.rounds does not "
            "contain, so each member would end with its own. To average them, pass one module that has everything, "
            'such as nn.ModuleDict({"model": model, "head": head}); `exclude` then keeps any part of it at the member, '
            "across restarts. If they are meant to stay outside the job, say so with local=[module_or_tensor, ...]. "
            "If they are a copy of the model, such as master weights, also set them from the model in each round."
        )

    def _on_step(self, optimizer: torch.optim.Optimizer, *_arguments: Any) -> None:
        if self._allows_all:
            return
        for group in optimizer.param_groups:
            for value in group["params"]:
                if value.grad is not None and id(value) not in self._stepped:
                    self._stepped[id(value)] = value

    def _strays(self) -> list[torch.Tensor]:
        known = places([self._model, *self._local])
        return [value for value in self._stepped.values() if _place(value) not in known]


def places(owners: Iterable[nn.Module | torch.Tensor]) -> set[int]:
    """Identify the memory of these tensors, and of those in these modules."""
    tensors = ((*one.parameters(), *one.buffers()) if isinstance(one, nn.Module) else (one,) for one in owners)
    return {_place(value) for group in tensors for value in group}


def _place(value: torch.Tensor) -> int:
    """Identifies a tensor's memory, because an optimizer may train a flat view of the model's parameters."""
    try:
        return value.untyped_storage().data_ptr() or id(value)
    except RuntimeError, ValueError:
        return id(value)


def _names(strays: Sequence[torch.Tensor]) -> list[str]:
    """Name the tensors after the variables of the functions that are running."""
    variables = dict(_variables())
    names = {id(value): name for name, value in variables.items() if isinstance(value, torch.Tensor)}
    # The largest module comes last, so that a loop's variable doesn't name a layer.
    modules = [(name, value) for name, value in variables.items() if isinstance(value, nn.Module)]
    for name, module in sorted(modules, key=lambda entry: len(list(entry[1].modules()))):
        names |= {id(value): full for full, value in module.named_parameters(name)}
    return [names.get(id(value), f"a tensor of shape {list(value.shape)}") for value in strays]


def _variables() -> Iterator[tuple[str, object]]:
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        if not str(frame.f_globals.get("__name__")).startswith("node."):
            for name, value in (*frame.f_globals.items(), *frame.f_locals.items()):
                yield name, value
                if name == "self":
                    yield from ((f"self.{key}", one) for key, one in getattr(value, "__dict__", {}).items())
