"""Finds this machine's NVIDIA GPUs from the driver's files, without loading CUDA."""

import errno
import os
import re
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

VISIBLE_VARIABLE: Final = "CUDA_VISIBLE_DEVICES"
_ROOT: Final = Path("/")
_UUID: Final = re.compile(r"GPU-[0-9a-f-]+")
"""The driver shows question marks until it has initialized the GPU."""
_DENIED: Final = (errno.EPERM, errno.EACCES, errno.ENXIO)
"""Any other error may pass, and must not renumber the GPUs."""
_OTHER_DRIVERS: Final = ("dev/kfd", "dev/dxg", "dev/nvmap")
"""The device files of ROCm, WSL and Jetson."""
_MIG_ADMINISTRATION: Final = ("nvidia-cap1", "nvidia-cap2")
"""The capabilities to configure and to monitor all MIG instances."""


@dataclass(frozen=True, slots=True)
class Gpu:
    """A GPU or a MIG instance."""

    name: str
    """Its index or UUID, for `CUDA_VISIBLE_DEVICES`."""
    file: Path | None
    """Its device file, or None if only CUDA can tell which one that is."""


@dataclass(frozen=True, slots=True)
class _Card:
    file: Path
    address: str = ""
    model: str = ""
    uuid: str = ""


def gpu_files(root: Path = _ROOT) -> list[Path]:
    """The device files of all GPUs and MIG instances."""
    return [*_card_files(root), *_instance_files(root)]


def first_gpus(count: int, environment: Mapping[str, str] = os.environ) -> str:
    """The value of `CUDA_VISIBLE_DEVICES` that keeps the GPUs that are now `cuda:0` to `cuda:{count - 1}`."""
    if (listed := environment.get(VISIBLE_VARIABLE)) is None:
        return ",".join(map(str, range(count)))
    return ",".join(listed.split(",")[:count])


def keep_first_gpus(count: int, environment: dict[str, str], root: Path = _ROOT) -> list[Path]:
    """Restrict a sandbox to the first GPUs: change its environment, and return its device files.

    A program can change the variable, so the other GPUs' files are left out wherever it is known which they are.
    """
    environment[VISIBLE_VARIABLE] = first_gpus(count, environment)
    gpus = visible_gpus(environment, root)
    files = [gpu.file for gpu in gpus if gpu.file is not None]
    if len(files) < len(gpus):
        return gpu_files(root)
    if files:
        # CUDA numbers the GPUs in the sandbox from zero.
        del environment[VISIBLE_VARIABLE]
        # On a GPU in MIG mode, an index stands for an instance.
        files += _instance_files(root)
    return files


def visible_gpus(environment: Mapping[str, str] = os.environ, root: Path = _ROOT) -> list[Gpu]:
    """The GPUs that `CUDA_VISIBLE_DEVICES` lists, once each and in its order, or all if it is not set."""
    # Slurm and containers deny access to the GPUs of others, and CUDA then numbers only the remaining ones.
    cards = [card for card in _cards(root) if _can_open(card.file)]
    if (listed := environment.get(VISIBLE_VARIABLE)) is None:
        return [Gpu(card.uuid or str(index), card.file) for index, card in enumerate(cards)]
    # CUDA numbers the fastest model first, and GPUs of one model by their PCI address.
    is_in_pci_order = environment.get("CUDA_DEVICE_ORDER") == "PCI_BUS_ID" or len({card.model for card in cards}) == 1
    gpus: dict[Path | str, Gpu] = {}
    for name in listed.split(",") if cards else ():
        if (gpu := _resolve(name.strip(), cards, is_in_pci_order)) is None:
            # CUDA ignores everything from the first invalid entry on, such as -1.
            break
        gpus.setdefault(gpu.file or gpu.name, gpu)
    return list(gpus.values())


def has_nvidia_gpu(root: Path = _ROOT) -> bool:
    """Whether the machine has an NVIDIA GPU, even one that this process cannot use."""
    return bool(_card_files(root)) or any(root.glob("proc/driver/nvidia/gpus/*"))


def may_have_gpu(root: Path = _ROOT) -> bool:
    """False only if PyTorch would certainly find none."""
    return sys.platform != "linux" or has_nvidia_gpu(root) or any((root / name).exists() for name in _OTHER_DRIVERS)


def missing_device_files(root: Path = _ROOT) -> list[str]:
    """The device files that CUDA needs and this process doesn't have."""
    missing = [f"/dev/{name}" for name in ("nvidiactl", "nvidia-uvm") if not (root / "dev" / name).exists()]
    return missing if _card_files(root) else ["/dev/nvidia0", *missing]


def _resolve(name: str, cards: Sequence[_Card], is_in_pci_order: bool) -> Gpu | None:
    if name.isascii() and name.isdecimal():
        index = int(name)
        return Gpu(str(index), cards[index].file if is_in_pci_order else None) if index < len(cards) else None
    if name.startswith("GPU-") and all(card.uuid for card in cards):
        # A unique prefix is enough.
        matches = [card for card in cards if card.uuid.startswith(name)]
        return Gpu(matches[0].uuid, matches[0].file) if len(matches) == 1 else None
    return Gpu(name, None) if name.startswith(("GPU-", "MIG-")) else None


@cache
def _can_open(file: Path) -> bool:
    """A cgroup's device filter doesn't show in the file's mode. Cached, because opening an idle GPU wakes it."""
    try:
        os.close(os.open(file, os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        return error.errno not in _DENIED
    return True


def _card_files(root: Path) -> list[Path]:
    return sorted(root.glob("dev/nvidia[0-9]*"), key=lambda path: (len(path.name), path.name))


def _instance_files(root: Path) -> list[Path]:
    return sorted(path for path in root.glob("dev/nvidia-caps/nvidia-cap*") if path.name not in _MIG_ADMINISTRATION)


def _cards(root: Path) -> list[_Card]:
    """The GPUs that have a device file, in PCI order, which often differs from the order of the files' numbers."""
    cards = {path.name: _Card(path) for path in _card_files(root)}
    for path in root.glob("proc/driver/nvidia/gpus/*/information"):
        try:
            fields = dict(re.findall(r"^(.+?):[ \t]*(.*?)\s*$", path.read_text(errors="replace"), re.MULTILINE))
        except OSError:
            continue
        if (name := f"nvidia{fields.get('Device Minor')}") in cards:
            uuid = fields["GPU UUID"] if _UUID.fullmatch(fields.get("GPU UUID", "")) else ""
            cards[name] = _Card(cards[name].file, path.parent.name, fields.get("Model", ""), uuid)
    return sorted(cards.values(), key=lambda card: card.address)
