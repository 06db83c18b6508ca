"""Selects the device and thread count for training."""

import os
from functools import cache

import torch
from torch import nn

from node.learning.spec.recipe import DEVICE_VARIABLE, THREADS_VARIABLE

SMALL_VALUES_MAX = 100_000
"""Models with up to this many parameters train fastest on one CPU thread, because synchronization would dominate."""


def select_device(parameter_count: int) -> torch.device:
    """Return the device for a model of this size, and set torch's thread count."""
    if parameter_count <= SMALL_VALUES_MAX:
        torch.set_num_threads(1)
        return torch.device("cpu")
    torch.set_num_threads(int(os.environ.get(THREADS_VARIABLE, "1")))
    return _device()


def place(module: nn.Module) -> nn.Module:
    """Move a module to its device. Frozen parameters count toward its size, because they take as long to compute."""
    return module.to(select_device(sum(value.numel() for value in module.parameters())))


@cache
def _device() -> torch.device:
    requested = os.environ.get(DEVICE_VARIABLE, "auto")
    if requested != "auto":
        return torch.device(requested)
    if torch.cuda.is_available():
        return torch.device("cuda")
    return torch.device("mps" if torch.backends.mps.is_available() else "cpu")
