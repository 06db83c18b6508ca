"""Moves tensors in safetensors format, without a framework. This module must not import torch.

The library would copy a model twice to write or read it, and its NumPy interface rejects bfloat16.
"""

import json
import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
import safetensors

from node.base.buffers.views import Buffer, Gathered
from node.base.documents import read_object
from node.learning.spec.modelfile import Floats32

STATE_METADATA: Final = {"format": "pt"}
"""Transformers refuses a file without it."""
_LENGTH_BYTES: Final = 8


@dataclass(frozen=True, slots=True)
class RawTensor:
    """A tensor of any type."""

    dtype: str
    """Its name in safetensors, such as `BF16`."""
    shape: tuple[int, ...]
    data: Buffer
    """Its little-endian values in row-major order."""

    @staticmethod
    def of(values: np.ndarray[Any, Any], dtype: str = "F32") -> RawTensor:
        """The memory of an array whose items have the size of `dtype`. It is copied only if it is not contiguous."""
        return RawTensor(dtype, values.shape, values.ravel().view(np.uint8).data)

    @property
    def item_bytes(self) -> int:
        """The size of one value, or 0 if there are none."""
        return len(self.data) // max(1, math.prod(self.shape))


def gather_raw(tensors: Mapping[str, RawTensor], metadata: Mapping[str, str] | None = None) -> Gathered:
    """A file that shares the memory of these tensors."""
    header: dict[str, object] = {"__metadata__": metadata} if metadata else {}
    # With the widest types first, every tensor is aligned.
    names = sorted(tensors, key=lambda name: (-tensors[name].item_bytes, name))
    start = 0
    for name in names:
        tensor = tensors[name]
        stop = start + len(tensor.data)
        header[name] = {"dtype": tensor.dtype, "shape": list(tensor.shape), "data_offsets": [start, stop]}
        start = stop
    text = json.dumps(header, ensure_ascii=False, separators=(",", ":")).encode()
    text += b" " * (-len(text) % 8)
    return Gathered([len(text).to_bytes(_LENGTH_BYTES, "little"), text, *(tensors[name].data for name in names)])


def gather_arrays(arrays: Mapping[str, Floats32]) -> Gathered:
    """Like `gather_raw`, for float32 arrays."""
    return gather_raw({name: RawTensor.of(values) for name, values in arrays.items()})


def view_arrays(file: bytes) -> dict[str, Floats32]:
    """Views of the float32 tensors in a file that Lepton has written."""
    start, header = _header_of(file)
    arrays = {}
    for name, entry in header.items():
        assert entry["dtype"] == "F32", "averaged tensors are float32"
        first, end = entry["data_offsets"]
        arrays[name] = np.frombuffer(file, "<f4", (end - first) // 4, start + first).reshape(entry["shape"])
    return arrays


def read_raw(file: bytes) -> dict[str, RawTensor]:
    """The tensors in an untrusted file. Raises `ValueError`."""
    try:
        entries = safetensors.deserialize(file)  # type: ignore[no-untyped-call]
    except safetensors.SafetensorError as error:
        raise ValueError(str(error)) from error
    return {
        name: RawTensor(entry["dtype"], tuple(entry["shape"]), memoryview(entry["data"])) for name, entry in entries
    }


def metadata_of(file: bytes) -> dict[str, str]:
    """The metadata of a valid file."""
    return _header_of(file)[1].get("__metadata__") or {}


def _header_of(file: bytes) -> tuple[int, dict[str, Any]]:
    """The offset of the tensors' data, and the header."""
    start = _LENGTH_BYTES + int.from_bytes(file[:_LENGTH_BYTES], "little")
    return start, read_object(file[_LENGTH_BYTES:start])
