"""Selects the device and thread count for training."""

import os
import warnings
from contextlib import suppress

import torch
from torch import nn

from node.base.gpu_probe import known_kernel_failure, why_kernel_fails
from node.base.gpus import VISIBLE_VARIABLE, has_nvidia_gpu, missing_device_files
from node.base.messages import Message
from node.base.ml.ports import DeviceError
from node.learning.spec.recipe import DEVICE_VARIABLE, THREADS_VARIABLE

SMALL_VALUES_MAX = 100_000
"""Models with up to this many parameters train fastest on one CPU thread, because synchronization would dominate."""

_selected: list[tuple[torch.device, str]] = []
"""The last model's device, and the reason in case `auto` chose the CPU. A process serves one job."""


def select_device(parameter_count: int, *, has_float64: bool = False) -> torch.device:
    """Return the device for a model of this size, and set torch's thread count. Raises `DeviceError`."""
    is_small, is_auto = parameter_count <= SMALL_VALUES_MAX, requested_device() == "auto"
    torch.set_num_threads(1 if is_small else int(os.environ.get(THREADS_VARIABLE, "1")))
    device, reason = torch.device("cpu"), f"has at most {SMALL_VALUES_MAX:,} parameters"
    if not (is_small and is_auto):
        device = preferred_device()
    if has_float64 and device.type == "mps":
        if not is_auto:
            raise DeviceError('The model has float64 tensors, which MPS lacks. Set device = "auto" in node.toml.')
        device, reason = torch.device("cpu"), "has float64 tensors"
    _selected[:] = [(device, reason)]
    return device


def place(module: nn.Module) -> nn.Module:
    """Move a module to its device. Frozen parameters count toward its size, because they take as long to compute."""
    if getattr(type(module), "stays_on_cpu", False):
        return module
    has_float64 = any(value.dtype == torch.float64 for value in (*module.parameters(), *module.buffers()))
    return module.to(select_device(sum(value.numel() for value in module.parameters()), has_float64=has_float64))


def requested_device() -> str:
    """The operator's setting: auto, cpu, cuda or mps."""
    return os.environ.get(DEVICE_VARIABLE, "auto")


def uses_cuda() -> bool:
    """Whether ranks train on NVIDIA GPUs."""
    return requested_device() in ("auto", "cuda") and torch.cuda.is_available() and why_kernel_fails() is None


def why_no_ranks(size: int) -> str | None:
    """Why this machine's devices cannot run this many ranks, or None."""
    if requested_device() == "mps":
        return "torch.distributed does not support MPS"
    gpus = torch.cuda.device_count() if uses_cuda() else 0
    if 0 < gpus < size:
        return f"each worker needs its own GPU, and this machine has {gpus}"
    return None


def preferred_device() -> torch.device:
    """The device that the operator has set, or else the fastest one. Raises `DeviceError` if it is unavailable."""
    if (requested := requested_device()) == "auto":
        return torch.device(next(kind for kind in ("cuda", "mps", "cpu") if why_unavailable(kind) is None))
    if (reason := why_unavailable(torch.device(requested).type)) is not None:
        raise DeviceError(
            Message.of(
                '[learning] of node.toml sets device = "{requested}", but {reason}. Run {lepton doctor} --gpu, or set '
                'device = "auto".',
                requested=requested,
                reason=reason,
            )
        )
    return torch.device(requested)


def why_unavailable(kind: str) -> str | None:
    """Why this process cannot use a kind of device, or None if it can."""
    if kind == "mps":
        return _why_no_mps()
    if kind != "cuda":
        return None
    if not torch.backends.cuda.is_built():  # type: ignore[no-untyped-call]
        return f"PyTorch {torch.__version__} was built without CUDA"
    # torch reports the cause, such as an outdated driver, only in a warning.
    with warnings.catch_warnings(record=True) as causes:
        warnings.simplefilter("always")
        is_found = torch.cuda.is_available()
    if is_found and why_kernel_fails() is None:
        return None
    if has_nvidia_gpu() and (missing := missing_device_files()):
        return f"the training process has no {', '.join(missing)}"
    if (failure := known_kernel_failure()) is not None:
        return failure
    if causes:
        return f"CUDA does not start ({causes[0].message})"
    listed = os.environ.get(VISIBLE_VARIABLE)
    return "PyTorch finds no CUDA device" + ("" if listed is None else f" with {VISIBLE_VARIABLE}={listed}")


def why_gpu_unused() -> str | None:
    """Why `auto` cannot use the NVIDIA GPU that this machine has, or None."""
    return why_unavailable("cuda") if requested_device() == "auto" and has_nvidia_gpu() else None


def describe_device(*, owns_loop: bool = False) -> str:
    """Name the model's device for the operator, or before there is a model, the device that it would get.

    Raises `DeviceError`.
    """
    if (reason := why_gpu_unused()) is not None:
        return f"cpu, although this machine has a GPU: {reason}"
    preferred = preferred_device()
    if owns_loop and preferred.type != "cpu":
        return f"{_name_of(preferred)}, if the program's own code selects it"
    if preferred.type == "cpu" or requested_device() != "auto":
        return _name_of(preferred)
    if not _selected:
        return f"{_name_of(preferred)}, or cpu if the model has at most {SMALL_VALUES_MAX:,} parameters"
    ((device, reason),) = _selected
    return _name_of(device) if device == preferred else f"cpu instead of {preferred}, because the model {reason}"


def usable_gpus() -> dict[str, str]:
    """The names of the GPUs that this process can use, by their `torch.device` string."""
    if why_unavailable("cuda") is None:
        gpus = [torch.device("cuda", index) for index in range(torch.cuda.device_count())]
    else:
        gpus = [torch.device("mps")] if why_unavailable("mps") is None else []
    return {str(gpu): _name_of(gpu) for gpu in gpus}


def _why_no_mps() -> str | None:
    if not torch.backends.mps.is_available():
        return "PyTorch finds no Apple GPU"
    try:
        torch.ones(8, device="mps").add(1).sum().item()
    except RuntimeError as error:
        return f"a test kernel failed on the GPU ({error})"
    return None


def _name_of(device: torch.device) -> str:
    if device.type == "cuda":
        # A broken GPU must not fail a job that trains on the CPU.
        with suppress(RuntimeError):
            return f"{device} ({torch.cuda.get_device_name(device)})"
    return str(device)
