"""Reads the CPU and memory limits of this process's control groups (v1 and v2), as containers and systemd set them."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Final

SELF: Final = Path("/proc/self")
_UNLIMITED_BYTES: Final = 1 << 62
"""cgroups v1 shows "no limit" as a number near 2**63."""
_DAEMON_MB_MIN: Final = 512
WORKER_MB_MIN: Final = 500
"""A worker needs this much for its libraries and a small model."""


@dataclass(frozen=True, slots=True)
class MemoryLimit:
    """The tightest memory limit, and the use of the group that has it."""

    limit_bytes: int
    used_bytes: int
    """Without the page cache that is reclaimed first, as in `docker stats`."""


@dataclass(frozen=True, slots=True)
class CpuLimit:
    """The tightest CPU quota, and the use of the group that has it."""

    cores: float
    used_s: float | None
    """CPU time since the group was created; None if the kernel does not account it there."""


def memory_limit(proc: Path = SELF) -> MemoryLimit | None:
    """The memory limit of the process with this /proc folder; None if it has none."""
    limits = []
    for group in _groups("memory", proc):
        for limit_file, used_file, cache_key in (
            ("memory.max", "memory.current", "inactive_file"),
            ("memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"),
        ):
            limit = _number(_text(group / limit_file))
            if limit and limit < _UNLIMITED_BYTES:
                used = (_number(_text(group / used_file)) or 0) - (_statistic(group / "memory.stat", cache_key) or 0)
                limits.append(MemoryLimit(limit, max(0, used)))
    return min(limits, key=lambda entry: entry.limit_bytes, default=None)


def worker_memory_mb(proc: Path = SELF) -> int | None:
    """The workers' default memory limit; None if the group has no limit.

    Kubernetes kills every process of a container that reaches its limit, so the daemon must stop a worker earlier.
    """
    group = memory_limit(proc)
    if group is None:
        return None
    group_mb = group.limit_bytes >> 20
    daemon_mb = max(group_mb // 4, _DAEMON_MB_MIN)
    return max(group_mb - daemon_mb, WORKER_MB_MIN)


def cpu_limit(proc: Path = SELF) -> CpuLimit | None:
    """The CPU quota of the process with this /proc folder; None if it has none. Cpusets show in the affinity mask."""
    limits = []
    for group in _groups("cpu", proc):
        both = _text(group / "cpu.max") or f"{_text(group / 'cpu.cfs_quota_us')} {_text(group / 'cpu.cfs_period_us')}"
        quota, period = map(_number, both.partition(" ")[::2])
        if quota and period:
            limits.append(CpuLimit(quota / period, _cpu_used_s(group)))
    return min(limits, key=lambda entry: entry.cores, default=None)


def _cpu_used_s(group: Path) -> float | None:
    if (used_us := _statistic(group / "cpu.stat", "usage_usec")) is not None:
        return used_us / 1e6
    used_ns = _number(_text(group / "cpuacct.usage"))
    return None if used_ns is None else used_ns / 1e9


def _groups(controller: str, proc: Path) -> Iterator[Path]:
    """The folders of the process's group and its visible ancestors, whose limits all apply."""
    paths = {}
    for _, controllers, path in re.findall(r"^(\d+):([^:\n]*):(.*)$", _text(proc / "cgroup"), re.MULTILINE):
        if not controllers or controller in controllers.split(","):
            paths["cgroup" if controllers else "cgroup2"] = PurePosixPath(path)
    # proc_pid_mountinfo(5): id, parent, device, root, mount point, options, "-", type, source, options.
    mounts = re.findall(r"^\S+ \S+ \S+ (\S+) (\S+) .* - (cgroup2?) \S* (\S+)$", _text(proc / "mountinfo"), re.MULTILINE)
    for root, mount_point, kind, options in mounts:
        if kind not in paths or (kind == "cgroup" and controller not in options.split(",")):
            continue
        # A container has only its own part of the hierarchy mounted.
        if paths[kind].is_relative_to(_unescaped(root)) and ".." not in paths[kind].parts:
            inside = paths[kind].relative_to(_unescaped(root))
            yield from (Path(_unescaped(mount_point), part) for part in (inside, *inside.parents))


def _unescaped(path: str) -> str:
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), path)


def _statistic(file: Path, key: str) -> int | None:
    match = re.search(rf"^{key} ([0-9]+)$", _text(file), re.MULTILINE)
    return None if match is None else int(match[1])


def _number(text: str) -> int | None:
    """None for "max" and -1, which mean no limit."""
    return int(text) if text.isdecimal() else None


def _text(file: Path) -> str:
    try:
        return file.read_text(errors="surrogateescape").strip()
    except OSError:
        return ""
