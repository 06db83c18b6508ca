"""Captures and restores the program state that a model file does not store.

This covers attributes, frozen parameters and non-averaged buffers that are reachable from the model or the program's
globals through modules, built-in containers and instances of the program's own classes.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Collection, Iterable, Iterator
from types import SimpleNamespace
from typing import Any, Final

import numpy as np
import torch
from blake3 import blake3
from torch import nn

from node.base.sandbox.source import program_modules
from node.learning.program.modules import averaged_tensors, bytes_of

COPIED_BYTES_MAX: Final = 16 << 20
"""Tensors are copied up to this total. The others, and all parameters, are only hashed."""
ENTRIES_MAX: Final = 10_000
"""Larger containers are assumed to hold data rather than state, and are not traversed."""
_CONTAINERS: Final = (dict, OrderedDict, defaultdict, Counter, list, set, deque)
_REGISTRIES: Final = ("_parameters", "_buffers", "_modules")
_ABSENT: Final = object()


class Snapshot:
    """A program's unsaved state at one moment."""

    def __init__(self, module: nn.Module, variables: dict[str, Any], always_copied: Collection[str] = ()) -> None:
        self._containers: list[tuple[str, Any, Any]] = []
        self._copied: list[tuple[str, torch.Tensor, torch.Tensor]] = []
        self._uncopied: list[tuple[str, torch.Tensor]] = []
        budget = COPIED_BYTES_MAX
        for name, value in _reachable(module, variables):
            if not isinstance(value, torch.Tensor):
                self._containers.append((name, value, value.copy()))
            elif name in always_copied:
                self._copied.append((name, value, value.detach().clone()))
            elif isinstance(value, nn.Parameter) or value.nbytes > budget:
                self._uncopied.append((name, value))
            else:
                budget -= value.nbytes
                self._copied.append((name, value, value.detach().clone()))

    def digests(self) -> dict[str, bytes]:
        """The current digests of the tensors that `restore` cannot restore."""
        return {name: _digest(value) for name, value in self._uncopied}

    def changed(self) -> list[str]:
        """Return the names of the restorable values that changed since the snapshot."""
        names = [name for name, value, copy in self._copied if not _is_equal(value, copy)]
        for name, container, copy in self._containers:
            if isinstance(container, dict):
                names += [_child(name, key) for key in _changed_keys(container, copy) if key != "training"]
            elif not _is_same(container, copy):
                names.append(name)
        return names

    def restore(self) -> None:
        """Undo all changes since the snapshot, except those inside tensors that were not copied."""
        for _, container, copy in self._containers:
            if _changed_keys(container, copy) if isinstance(container, dict) else not _is_same(container, copy):
                container.clear()
                (container.update if isinstance(container, dict | set) else container.extend)(copy)
        for _, value, copy in self._copied:
            if value.shape != copy.shape or value.dtype != copy.dtype:
                value.data = copy.clone()
            elif not _is_equal(value, copy):
                with torch.inference_mode(value.is_inference()):
                    value.data.copy_(copy)


def constants(module: nn.Module, variables: dict[str, Any]) -> dict[str, bytes]:
    """Digests of the unsaved tensors, arrays and lists of indices, by name."""
    digests = {}
    for name, value in _reachable(module, variables):
        if isinstance(value, torch.Tensor):
            digests[name] = _digest(value)
        elif isinstance(value, list) and value and all(type(entry) is int for entry in value):
            digests[name] = blake3(repr(value).encode()).digest()
    return digests


def _reachable(module: nn.Module, variables: dict[str, Any]) -> Iterator[tuple[str, Any]]:
    """Every mutable container and unsaved tensor, once, with its name. Arrays appear as tensors over their memory."""
    # Compare by storage, so that views of saved tensors count as saved.
    saved = {value.untyped_storage().data_ptr() for _, value in averaged_tensors(module) if _is_dense(value)}
    pending: deque[tuple[str, Any]] = deque([*module.named_parameters(), *module.named_buffers()])
    modules = program_modules()
    pending += [("", module), ("", variables), *((name, vars(other)) for name, other in modules.items())]
    seen = set()
    while pending:
        name, value = pending.popleft()
        if id(value) in seen:
            continue
        seen.add(id(value))
        if type(value) is np.ndarray and _is_shareable(value):
            value = torch.from_numpy(value)
        if isinstance(value, torch.Tensor):
            if _is_dense(value) and value.untyped_storage().data_ptr() not in saved:
                yield name, value
        elif type(value) in _CONTAINERS:
            yield name, value
            pending += _entries(name, value)
        elif isinstance(value, tuple):
            pending += _entries(name, value)
        elif isinstance(value, nn.Module | SimpleNamespace) or type(value).__module__ in modules:
            pending.append((name, getattr(value, "__dict__", None)))


def _entries(name: str, container: Any) -> list[tuple[str, Any]]:
    if len(container) > ENTRIES_MAX:
        return []
    entries: Iterable[tuple[Any, Any]] = container.items() if isinstance(container, dict) else enumerate(container)
    # An optimizer's state has parameters as keys. Their text is their values, which change and can repeat.
    keyed = ((index if isinstance(key, torch.Tensor) else key, value) for index, (key, value) in enumerate(entries))
    return [(_child(name, key), value) for key, value in keyed if not _is_dunder(key)]


def _child(name: str, key: Any) -> str:
    """Return an entry's dotted name, in the style of `state_dict`."""
    return name if isinstance(key, str) and key in _REGISTRIES else f"{name}.{key}".removeprefix(".")


def _is_dunder(key: Any) -> bool:
    """Whether the key is a dunder name, such as `__builtins__`."""
    return isinstance(key, str) and key.startswith("__") and key.endswith("__")


def _is_shareable(array: np.ndarray[Any, Any]) -> bool:
    """Whether torch can share the array's memory, and it is too small to be the data set."""
    shareable = array.dtype.char in "?bBhilqefd" and array.dtype.isnative and min(array.strides, default=0) >= 0
    return shareable and array.flags.carray and array.nbytes <= COPIED_BYTES_MAX


def _is_dense(value: torch.Tensor) -> bool:
    return value.layout == torch.strided and not (value.is_meta or value.is_quantized or value.is_nested)


def _changed_keys(now: dict[Any, Any], before: dict[Any, Any]) -> list[Any]:
    keys = [key for key, value in now.items() if before.get(key, _ABSENT) is not value]
    return [key for key in (*keys, *(key for key in before if key not in now)) if not _is_dunder(key)]


def _is_same(now: Any, before: Any) -> bool:
    if isinstance(now, set):
        return bool(now == before)
    return len(now) == len(before) and all(item is previous for item, previous in zip(now, before, strict=True))


def _is_equal(value: torch.Tensor, copy: torch.Tensor) -> bool:
    return value.shape == copy.shape and bytes_of(value) == bytes_of(copy)


def _digest(value: torch.Tensor) -> bytes:
    # Hash the content, because a tensor's version counter misses writes through `.data`.
    return blake3(bytes_of(value)).digest()
