"""Reads and writes float32 tensors in safetensors format without copying them, which the library does twice."""

import json
from collections.abc import Mapping
from types import SimpleNamespace

import numpy as np
import torch
from numpy.typing import NDArray

from node.base.buffers.views import Gathered


def tensor_over(values: NDArray[np.float32]) -> torch.Tensor:
    """A tensor with the memory of an array. Never write to it if the array is read-only."""
    values = np.require(values, requirements="A")
    # torch has no read-only tensors, and would print a warning to the job's log.
    interface = {**values.__array_interface__, "data": (values.ctypes.data, False)}
    return torch.from_numpy(np.asarray(SimpleNamespace(__array_interface__=interface, owner=values)))


def view_tensors(file: bytes) -> dict[str, torch.Tensor]:
    """The tensors in a file from `gather_tensors`. Never write to them."""
    start = 8 + int.from_bytes(file[:8], "little")
    tensors = {}
    for name, entry in json.loads(file[8:start]).items():
        assert entry["dtype"] == "F32", "averaged tensors are float32"
        first, end = entry["data_offsets"]
        values = np.frombuffer(file, "<f4", (end - first) // 4, start + first)
        tensors[name] = tensor_over(values).view(entry["shape"])
    return tensors


def gather_tensors(tensors: Mapping[str, torch.Tensor]) -> Gathered:
    """A file with these tensors as float32. It shares the memory of those that are already so on the CPU."""
    header = {}
    views = []
    offset = 0
    for name in sorted(tensors):
        value = tensors[name].detach().as_subclass(torch.Tensor).to("cpu", torch.float32).contiguous()
        header[name] = {"dtype": "F32", "shape": list(value.shape), "data_offsets": [offset, offset + value.nbytes]}
        views.append(_memory_of(value))
        offset += value.nbytes
    text = json.dumps(header, ensure_ascii=False, separators=(",", ":")).encode()
    text += b" " * (-len(text) % 8)
    return Gathered([len(text).to_bytes(8, "little"), text, *views])


def _memory_of(value: torch.Tensor) -> memoryview:
    if not value.numel():
        return memoryview(b"")
    # After `numpy()`, the script could never resize this tensor again.
    interface = {"version": 3, "typestr": "|u1", "shape": (value.nbytes,), "data": (value.data_ptr(), True)}
    return np.asarray(SimpleNamespace(__array_interface__=interface, owner=value)).data
