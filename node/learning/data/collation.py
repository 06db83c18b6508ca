"""Combines examples into batches, and walks the nested tuples and dicts that they consist of."""

import copy
import dataclasses
from collections import UserDict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from numbers import Number
from typing import Any, Final

import numpy as np
import torch
from torch.nn.utils.rnn import PackedSequence

_ON_MPS: Final = {torch.float64: torch.float32, torch.complex128: torch.complex64}


def collate(examples: Sequence[Any]) -> Any:
    """Combine examples as `torch.utils.data.default_collate` does, with two differences.

    A list of numbers is one tensor rather than a tuple of fields, and tensors of different shapes stay a list.
    """
    if isinstance(examples[0], tuple | list) and not hasattr(examples[0], "_fields"):
        return tuple(_collate_field(field) for field in zip(*examples, strict=True))
    return _collate_field(examples)


def collate_stacked(examples: Sequence[Any]) -> Any:
    """Like `collate` for (inputs, target) pairs, but each example's tuple of inputs becomes one tensor."""
    return collate([(np.asarray(inputs), target) for inputs, target in examples])


def _collate_field(values: Sequence[Any]) -> Any:
    first = values[0]
    if isinstance(first, Mapping):
        return {key: _collate_field([value[key] for value in values]) for key in first}
    if isinstance(first, tuple) and (hasattr(first, "_fields") or not all(isinstance(part, Number) for part in first)):
        fields = [_collate_field(field) for field in zip(*values, strict=True)]
        return type(first)(*fields) if hasattr(first, "_fields") else tuple(fields)
    if not isinstance(first, torch.Tensor) and (array := numeric_array(values)) is not None:
        return torch.from_numpy(array)
    tensors = [_as_tensor(value) for value in values]
    if all(isinstance(value, torch.Tensor) and value.shape == tensors[0].shape for value in tensors):
        return torch.stack(tensors)
    return tensors


def _as_tensor(value: Any) -> Any:
    array = None if isinstance(value, torch.Tensor) else numeric_array(value)
    return value if array is None else torch.from_numpy(array.copy())


def numeric_array(value: Any) -> np.ndarray[Any, Any] | None:
    """The value as an array of numbers that torch accepts, or None if it is ragged or holds anything else."""
    with suppress(ValueError, TypeError, RuntimeError):
        array = np.asarray(value)
        if array.dtype.kind in "biufc":
            return array.astype(array.dtype.newbyteorder("="), copy=False)
    return None


def tensors_in(batch: Any) -> Iterator[torch.Tensor]:
    """Yield every tensor in a nested batch."""
    if isinstance(batch, torch.Tensor):
        yield batch
    elif isinstance(batch, Mapping | tuple | list):
        for part in batch.values() if isinstance(batch, Mapping) else batch:
            yield from tensors_in(part)


def map_tensors(function: Callable[[torch.Tensor], Any], batch: Any) -> Any:
    """Return a batch of the same structure, with `function` applied to each tensor."""
    if isinstance(batch, torch.Tensor):
        return function(batch)
    if isinstance(batch, Mapping):
        return {key: map_tensors(function, part) for key, part in batch.items()}
    if isinstance(batch, tuple | list):
        parts = [map_tensors(function, part) for part in batch]
        return type(batch)(*parts) if hasattr(batch, "_fields") else type(batch)(parts)
    return batch


def to_device(batch: Any, device: torch.device) -> Any:
    """Move a batch to a device, and keep the types of its containers. For MPS, float64 becomes float32."""
    if device.type == "cpu" and all(value.is_cpu for value in tensors_in(batch)):
        return batch
    return _moved(batch, device)


def _moved(value: Any, device: torch.device) -> Any:
    if isinstance(value, torch.Tensor):
        return value.to(device, _ON_MPS.get(value.dtype, value.dtype) if device.type == "mps" else value.dtype)
    if isinstance(value, PackedSequence):
        moved_fields = {name: _moved(part, device) for name, part in value._asdict().items() if name != "batch_sizes"}
        return value._replace(**moved_fields)
    if isinstance(value, dict | UserDict):
        # Copied, because the dataset may cache it. `BatchEncoding.to` would skip nested values.
        moved = copy.copy(value)
        for key, part in value.items():
            moved[key] = _moved(part, device)
        return moved
    if callable(getattr(value, "to", None)):
        moved = value.to(device)
        return value if moved is None else moved
    if isinstance(value, Mapping):
        return {key: _moved(part, device) for key, part in value.items()}
    if isinstance(value, tuple | list):
        parts = [_moved(part, device) for part in value]
        return type(value)(*parts) if hasattr(value, "_fields") else type(value)(parts)
    return _with_moved_attributes(value, device)


def _with_moved_attributes(value: Any, device: torch.device) -> Any:
    """Move a dataclass, or another object that holds tensors."""
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        attributes = {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    else:
        attributes = getattr(value, "__dict__", {})
        # Other attributes may lead to anything, such as the whole dataset.
        attributes = {name: part for name, part in attributes.items() if next(tensors_in(part), None) is not None}
    if not attributes:
        return value
    moved = copy.copy(value)
    for name, part in attributes.items():
        # Also works for frozen dataclasses.
        object.__setattr__(moved, name, _moved(part, device))
    return moved
