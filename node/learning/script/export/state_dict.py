"""Builds a script's state dict without running the script. This module must not import torch."""

from collections.abc import Mapping
from typing import Final

import numpy as np

from node.learning.script.layout import Layout, uncompiled
from node.learning.spec.modelfile import Floats32
from node.learning.training.tensor_file import STATE_METADATA, RawTensor, gather_raw, read_raw

_DTYPES: Final = {"float64": "F64", "float32": "F32", "float16": "F16", "bfloat16": "BF16"}
"""The types of PyTorch that need no script to convert to them, with their names in safetensors."""


def stored_state_dict(layout: Layout, averaged: Mapping[str, Floats32], local: bytes) -> bytes | None:
    """Return the state dict as safetensors. None if only the running script knows all of it."""
    tensors = read_raw(local) if local else {}
    for name in layout.unaveraged:
        if name.endswith("num_batches_tracked"):
            tensors.setdefault(name, RawTensor.of(np.zeros((), "<i8"), "I64"))
    if not layout.is_complete or not tensors.keys() >= set(layout.unaveraged):
        return None
    if any(layout.dtype_of(name) not in _DTYPES for name in averaged):
        return None
    tensors |= {name: _converted(values, layout.dtype_of(name)) for name, values in averaged.items()}
    tensors |= {alias: tensors[name] for alias, name in layout.aliases.items() if name in tensors}
    return bytes(gather_raw({uncompiled(name): tensor for name, tensor in tensors.items()}, STATE_METADATA))


def _converted(values: Floats32, dtype: str) -> RawTensor:
    if dtype == "bfloat16":
        return RawTensor.of(_bfloat16_bits(values), _DTYPES[dtype])
    with np.errstate(over="ignore"):
        return RawTensor.of(values.astype(dtype, copy=False), _DTYPES[dtype])


def _bfloat16_bits(values: Floats32) -> np.ndarray[tuple[int, ...], np.dtype[np.uint16]]:
    """NumPy lacks this type, which is the upper half of a float32. Ties round to even, as in PyTorch."""
    bits = values.ravel().view(np.uint32)
    rounded = bits + 0x7FFF + ((bits >> 16) & 1)
    return (rounded >> 16).astype(np.uint16).reshape(values.shape)
