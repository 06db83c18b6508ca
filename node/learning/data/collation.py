"""Combines examples into batches, and walks the nested tuples and dicts that they consist of."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from numbers import Number
from typing import Any

import numpy as np
import torch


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
    """Move a batch from the CPU to a device. An object with a `to` method, such as `PackedSequence`, moves itself."""
    if device.type == "cpu":
        return batch
    if hasattr(batch, "to"):
        return batch.to(device)
    if type(batch) in (tuple, list):
        return type(batch)(to_device(part, device) for part in batch)
    return map_tensors(lambda value: value.to(device), batch)
