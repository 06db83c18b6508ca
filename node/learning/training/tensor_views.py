"""Lets PyTorch use the arrays of `tensor_file`, and the other way round, without copying them."""

from collections.abc import Mapping
from types import SimpleNamespace

import numpy as np
import torch

from node.base.buffers.views import Gathered
from node.learning.spec.modelfile import Floats32
from node.learning.training.tensor_file import gather_arrays, view_arrays


def tensor_over(values: Floats32) -> torch.Tensor:
    """A tensor with the memory of an array. Never write to it if the array is read-only."""
    flat = np.require(values.ravel(), requirements="A")
    # torch has no read-only tensors, and would print a warning to the job's log.
    interface = {**flat.__array_interface__, "data": (flat.ctypes.data, False)}
    return torch.from_numpy(np.asarray(SimpleNamespace(__array_interface__=interface, owner=flat))).view(values.shape)


def view_tensors(file: bytes) -> dict[str, torch.Tensor]:
    """The tensors in a file from `gather_arrays`. Never write to them."""
    return {name: tensor_over(values) for name, values in view_arrays(file).items()}


def gather_tensors(tensors: Mapping[str, torch.Tensor]) -> Gathered:
    """A file with these tensors as float32. It shares the memory of those that are already so on the CPU."""
    return gather_arrays({name: _array_over(value) for name, value in tensors.items()})


def _array_over(tensor: torch.Tensor) -> Floats32:
    value = tensor.detach().as_subclass(torch.Tensor).to("cpu", torch.float32).contiguous()
    if not value.numel():
        return np.zeros(value.shape, np.float32)
    # After `numpy()`, the script could never resize this tensor again.
    interface = {"version": 3, "typestr": "<f4", "shape": tuple(value.shape), "data": (value.data_ptr(), True)}
    return np.asarray(SimpleNamespace(__array_interface__=interface, owner=value))
