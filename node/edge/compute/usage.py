"""Measures the machine's capacity and the resource usage of process trees."""

import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from node.base import cgroups
from node.base.extras import optional_imports
from node.base.gpus import visible_gpus
from node.base.machine import usable_cores
from node.base.sandbox.memory import memory_used, process_tree
from node.base.work import Resources

with optional_imports("psutil"):
    import psutil


@dataclass(frozen=True, slots=True)
class ProcessUsage:
    """The resource usage of a process and its descendants."""

    cpu_s: float = 0.0
    """Cumulative CPU time."""
    memory_bytes: int = 0
    """Current memory. Pages shared between forked processes count once for each."""
    disk_bytes: int = 0
    """Cumulative bytes read and written."""


def whole_machine(proc: Path = cgroups.SELF) -> Resources:
    """The resources of this machine, or of the container that this process runs in."""
    return Resources(usable_cores(proc), machine_memory(proc).limit_bytes, len(visible_gpus()))


def machine_memory(proc: Path = cgroups.SELF) -> cgroups.MemoryLimit:
    """The size and use of the machine's memory, or of the container's if that is smaller."""
    host, container = psutil.virtual_memory(), cgroups.memory_limit(proc)
    if container is not None and container.limit_bytes < host.total:
        return container
    return cgroups.MemoryLimit(host.total, host.total - host.available)


def process_usage(pid: int) -> ProcessUsage:
    """The usage of a process and its descendants; zero if it has exited."""
    cpu, disk, tree = 0.0, 0, process_tree(pid)
    for process in tree:
        with suppress(psutil.Error):
            times = process.cpu_times()
            cpu += times.user + times.system
            # Not on macOS.
            if hasattr(process, "io_counters"):
                counters = process.io_counters()
                disk += counters.read_bytes + counters.write_bytes
    return ProcessUsage(cpu, memory_used(tree, exact_above=sys.maxsize), disk)
