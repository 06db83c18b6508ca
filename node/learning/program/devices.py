"""Selects the device and thread count for training."""

import os
import warnings

import torch
from torch import nn

from node.learning.spec.recipe import DEVICE_VARIABLE, THREADS_VARIABLE
from node.ml.ports import LearnerError

SMALL_VALUES_MAX = 100_000
"""Models with up to this many parameters train fastest on one CPU thread, because synchronization would dominate."""


def select_device(parameter_count: int) -> torch.device:
    """Return the device for a model of this size, and set torch's thread count. Raises `LearnerError`."""
    is_small = parameter_count <= SMALL_VALUES_MAX
    torch.set_num_threads(1 if is_small else int(os.environ.get(THREADS_VARIABLE, "1")))
    return torch.device("cpu") if is_small and requested_device() == "auto" else preferred_device()


def place(module: nn.Module) -> nn.Module:
    """Move a module to its device. Frozen parameters count toward its size, because they take as long to compute."""
    return module.to(select_device(sum(value.numel() for value in module.parameters())))


def requested_device() -> str:
    """The operator's setting: auto, cpu, cuda or mps."""
    return os.environ.get(DEVICE_VARIABLE, "auto")


def preferred_device() -> torch.device:
    """The device that the operator has set, or else the fastest one. Raises `LearnerError` if it is unavailable."""
    if (requested := requested_device()) == "auto":
        return torch.device(next(kind for kind in ("cuda", "mps", "cpu") if why_unavailable(kind) is None))
    if (reason := why_unavailable(requested)) is not None:
        raise LearnerError(
            f'[learning] of node.toml sets device = "{requested}", but {reason}. '
            'Run lepton doctor --gpu, or set device = "auto".'
        )
    return torch.device(requested)


def why_unavailable(kind: str) -> str | None:
    """Why this process cannot use a kind of device, or None if it can."""
    if kind == "mps" and not torch.backends.mps.is_available():
        return "PyTorch finds no Apple GPU"
    if kind != "cuda":
        return None
    if not torch.backends.cuda.is_built():  # type: ignore[no-untyped-call]
        return f"PyTorch {torch.__version__} was built without CUDA"
    # torch reports the cause, such as an outdated driver, only in a warning.
    with warnings.catch_warnings(record=True) as causes:
        warnings.simplefilter("always")
        if torch.cuda.is_available():
            return None
    return "PyTorch finds no CUDA device" + "".join(f" ({cause.message})" for cause in causes[:1])
