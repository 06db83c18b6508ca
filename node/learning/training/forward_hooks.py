"""Observes modules that the user's own code calls.

The hooks are global. A hook on the module itself would end up in the user's copies and checkpoints of it.
"""

import threading
import warnings
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from typing import Any, Final

import torch
from torch import nn
from torch.nn.modules import module as hooks

from node.learning.data.collation import tensors_in

_COMPILE_WARNING: Final = r"Using `torch.compile\(module\)` when there are global hooks"
_KEY: Final = -1
"""PyTorch's own functions would give the hooks a new id in each round, and `torch.compile` would then compile again."""


@dataclass(frozen=True, slots=True, eq=False)
class _Observer:
    thread: int
    before: Callable[[], None]
    after: Callable[[nn.Module, Any], None]


_observers: Final[list[_Observer]] = []
_lock: Final = threading.Lock()


@contextmanager
def observing_forward(
    after: Callable[[nn.Module, Any], None], before: Callable[[], None] = lambda: None
) -> Iterator[None]:
    """Observe the modules that this thread calls outside compiled code.

    `after` gets each module and its output, which is None after an error.
    """
    warnings.filterwarnings("ignore", _COMPILE_WARNING)
    observer = _Observer(threading.get_ident(), before, after)
    with _lock:
        _observers.append(observer)
        hooks._global_forward_pre_hooks[_KEY] = _before_forward
        hooks._global_forward_hooks[_KEY] = _after_forward
        hooks._global_forward_hooks_always_called[_KEY] = True
    try:
        yield
    finally:
        with _lock:
            _observers.remove(observer)
            if not _observers:
                del hooks._global_forward_pre_hooks[_KEY]
                del hooks._global_forward_hooks[_KEY]
                del hooks._global_forward_hooks_always_called[_KEY]


class OutputWatcher:
    """Notices NaN or infinite outputs of the outermost modules. It skips those without parameters, such as losses."""

    def __init__(self) -> None:
        self.has_seen_outputs = False
        self._is_finite: dict[torch.device, torch.Tensor] = {}
        """Tensors, so that a GPU need not wait after each batch."""
        self._depth = 0

    def watching(self) -> AbstractContextManager[None]:
        """Watch the modules that this thread calls."""
        return observing_forward(self._leave, self._enter)

    @property
    def has_finite_outputs(self) -> bool:
        """Whether all outputs so far were finite."""
        return all(map(bool, self._is_finite.values()))

    def _enter(self) -> None:
        self._depth += 1

    def _leave(self, module: nn.Module, output: Any) -> None:
        self._depth -= 1
        if self._depth > 0 or next(module.parameters(), None) is None:
            return
        for value in filter(_is_plain, tensors_in(output)):
            self.has_seen_outputs = True
            is_finite = value.detach().as_subclass(torch.Tensor).isfinite().all()
            self._is_finite[value.device] = is_finite & self._is_finite.get(value.device, is_finite)


def _is_plain(value: torch.Tensor) -> bool:
    """Whether it has floats that can be read. Those inside `torch.func.vmap` cannot."""
    if value.layout != torch.strided or value.is_nested or value.is_meta:
        return False
    return value.is_floating_point() and not torch._C._functorch.is_functorch_wrapped_tensor(value)


def _before_forward(_module: nn.Module, _inputs: Any) -> None:
    if not torch.compiler.is_compiling():
        for observer in _own_observers():
            observer.before()


def _after_forward(module: nn.Module, _inputs: Any, output: Any) -> None:
    if not torch.compiler.is_compiling():
        for observer in _own_observers():
            observer.after(module, output)


def _own_observers() -> list[_Observer]:
    return [observer for observer in _observers.copy() if observer.thread == threading.get_ident()]
