"""The devices of a script, for its worker. It asks PyTorch only where there may be a GPU to use."""

import os

from node.base.gpus import VISIBLE_VARIABLE, first_gpus, may_have_gpu
from node.learning.spec.recipe import DEVICE_VARIABLE


def uses_cuda() -> bool:
    """Whether the script trains on NVIDIA GPUs."""
    if _is_cpu_certain():
        return False
    from node.learning.program import devices

    return devices.uses_cuda()


def script_gpus(count: int) -> dict[str, str]:
    """The environment that shows a script at most this many GPUs, and none that Lepton would not use itself."""
    return {VISIBLE_VARIABLE: first_gpus(count) if uses_cuda() else ""}


def why_no_ranks(size: int) -> str | None:
    """Why this machine's devices cannot run this many ranks, or None."""
    if _is_cpu_certain():
        return None
    from node.learning.program import devices

    return devices.why_no_ranks(size)


def describe_device() -> str:
    """Name the script's device for the operator. Raises `DeviceError`."""
    if _is_cpu_certain():
        return "cpu"
    from node.learning.program import devices

    return devices.describe_device(owns_loop=True)


def _is_cpu_certain() -> bool:
    requested = os.environ.get(DEVICE_VARIABLE, "auto")
    return requested == "cpu" or (requested == "auto" and not may_have_gpu())
