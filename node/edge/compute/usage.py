"""Measures what running processes take of the machine, by the pool that they run in."""

from contextlib import suppress
from dataclasses import dataclass

import psutil

from node.base.machine import gpu_devices, usable_cores
from node.base.work import Resources


@dataclass(frozen=True, slots=True)
class Taken:
    """What a process and all that it started have taken."""

    cpu_s: float = 0.0
    """Processor time since they began."""
    memory_bytes: int = 0
    """Private memory now; what forked processes share counts for each."""
    disk_bytes: int = 0
    """Read and written since they began."""
    processes: int = 0


def whole_machine() -> Resources:
    """All that this machine has."""
    return Resources(usable_cores(), psutil.virtual_memory().total, len(gpu_devices()))


def _tree(pid: int) -> list[psutil.Process]:
    with suppress(psutil.NoSuchProcess):
        root = psutil.Process(pid)
        return [root, *root.children(recursive=True)]
    return []


def memory_of(pid: int) -> int:
    """The memory of a process and its descendants in bytes, with what they share counted once. Takes milliseconds."""
    found = 0
    for process in _tree(pid):
        with suppress(psutil.Error):
            held = process.memory_full_info()
            found += getattr(held, "pss", held.uss)
    return found


def taken_by(pid: int) -> Taken:
    """What a process and its descendants take; nothing if it has ended."""
    cpu, memory, disk, count = 0.0, 0, 0, 0
    for process in _tree(pid):
        with suppress(psutil.Error):
            times, held = process.cpu_times(), process.memory_info()
            cpu += times.user + times.system
            memory += held.rss - getattr(held, "shared", 0)
            count += 1
            # Not on macOS.
            if hasattr(process, "io_counters"):
                counters = process.io_counters()
                disk += counters.read_bytes + counters.write_bytes
    return Taken(cpu, memory, disk, count)
