"""Measures what this machine does, and how much of that each pool of work takes."""

import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from importlib import import_module
from typing import Any

import psutil

from node.base import cgroups
from node.edge.compute.usage import Taken, machine_memory, taken_by, whole_machine


@dataclass(frozen=True, slots=True)
class Load:
    """What the machine or a pool takes; rates are means since the measurement before."""

    cores: float
    memory_bytes: int
    disk_bytes_s: float
    network_bytes_s: float | None = None
    """Of the whole machine. Programs in pools have no network."""
    gpus: tuple[tuple[float, int], ...] = ()
    """Of the whole machine: the share of time in which each GPU works, and its memory in use."""


@dataclass(frozen=True, slots=True)
class Measurement:
    """What the machine does now."""

    time_s: float
    """By the wall clock."""
    cores: int
    memory_bytes: int
    machine: Load
    pools: Mapping[str, Load]


@dataclass(slots=True)
class Meter:
    """Measures again and again."""

    _time_s: float = field(default_factory=time.monotonic)
    _machine: tuple[float, int, int] = field(default_factory=lambda: _counters())
    _taken: dict[int, Taken] = field(default_factory=dict)
    """By process."""

    def measure(self, processes: Iterable[tuple[str, int]]) -> Measurement:
        """Takes milliseconds; `processes` are pools and numbers of processes."""
        now_s, counters = time.monotonic(), _counters()
        passed_s = max(now_s - self._time_s, 1e-3)
        cpu, disk, network = (
            max(0.0, now - before) / passed_s for now, before in zip(counters, self._machine, strict=True)
        )
        taken = {pid: (pool, taken_by(pid)) for pool, pid in processes}
        pools: dict[str, Load] = {}
        for pid, (pool, now) in taken.items():
            before, sum_ = self._taken.get(pid, now), pools.get(pool, Load(0.0, 0, 0.0))
            pools[pool] = Load(
                sum_.cores + max(0.0, now.cpu_s - before.cpu_s) / passed_s,
                sum_.memory_bytes + now.memory_bytes,
                sum_.disk_bytes_s + max(0, now.disk_bytes - before.disk_bytes) / passed_s,
            )
        self._time_s, self._machine, self._taken = now_s, counters, {pid: now for pid, (_, now) in taken.items()}
        whole = whole_machine()
        machine = Load(cpu, machine_memory().used_bytes, disk, network, _gpus())
        return Measurement(time.time(), whole.cpu, whole.memory_bytes, machine, pools)


def _counters() -> tuple[float, int, int]:
    """Processor seconds, bytes of disks and of networks, since the machine started."""
    times, disk, network = psutil.cpu_times(), psutil.disk_io_counters(), psutil.net_io_counters()
    busy = sum(times) - times.idle - getattr(times, "iowait", 0.0) - getattr(times, "guest", 0.0)
    if (quota := cgroups.cpu_limit()) is not None and quota.used_s is not None:
        busy = quota.used_s
    return (
        busy,
        0 if disk is None else disk.read_bytes + disk.write_bytes,
        network.bytes_sent + network.bytes_recv,
    )


def _gpus() -> tuple[tuple[float, int], ...]:
    """By NVIDIA's library, where `nvidia-ml-py` and a driver are installed."""
    try:
        nvml: Any = import_module("pynvml")
        nvml.nvmlInit()
    except Exception:
        # The library's own errors are of classes that it makes when it is loaded.
        return ()
    handles = [nvml.nvmlDeviceGetHandleByIndex(number) for number in range(nvml.nvmlDeviceGetCount())]
    return tuple(
        (nvml.nvmlDeviceGetUtilizationRates(one).gpu / 100, nvml.nvmlDeviceGetMemoryInfo(one).used) for one in handles
    )
