"""Measures the memory that a program holds, from outside its processes.

Counted over the whole process tree: private memory (also swapped), page tables, shared anonymous mappings, memfds,
POSIX shared memory and the sandbox's tmpfs folders. What processes share counts once. Libraries and input files don't
count. Shared mappings count at their full size, because their pages stay allocated when they leave the resident set.

That applies to Linux. Elsewhere, the measure is the sum of the resident sizes, which counts libraries and shared pages
once for each process.

A running task is measured up to 20 times a second, so this module avoids `pathlib` and buffered files.
"""

import os
import re
import sys
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Final

from node.base.extras import optional_imports

with optional_imports("psutil"):
    import psutil

FileId = tuple[int, int]
"""Device and inode."""

_SCRATCH: Final = ("tmp", "dev/shm")
_INODE_BYTES: Final = 1024
"""The kernel memory of an empty file in a tmpfs."""
_SHARED: Final = r"/memfd:|/secretmem|/dev/zero \(deleted\)|\[anon_shmem:|/SYSV|/dev/shm/.* \(deleted\)"
_SHARED_FILE: Final = re.compile(_SHARED)
_SHARED_MAPPING: Final = re.compile(
    rf"^(\w+)-(\w+) (\S+) (\w+) (\w+):(\w+) (\d+) +(?:({_SHARED})|/dev/shm/)", re.MULTILINE
)
_SHARED_NAME: Final = re.compile(rf" (?:{_SHARED}|/dev/shm/)")
_SIZE: Final = re.compile(r"\n(VmRSS|RssAnon|VmSwap|VmPTE|Pss_Anon|SwapPss):\s+(\d+) kB")
_OWN_CHILDREN: Final = "/proc/thread-self/children"
"""Exists only on Linux, with `CONFIG_PROC_CHILDREN`."""
_READ_BYTES: Final = 1 << 14
_STOP_S_MAX: Final = 0.05


def process_tree(pid: int) -> list[psutil.Process]:
    """A process and its descendants; empty if it has ended."""
    tree: list[psutil.Process] = []
    for member in _tree_pids(pid):
        with suppress(psutil.NoSuchProcess):
            tree.append(psutil.Process(member))
    return tree


def kill_tree(pid: int) -> None:
    """Kill a process and its descendants. It is stopped first, so that it starts no more."""
    with suppress(psutil.Error):
        root = psutil.Process(pid)
        root.suspend()
        deadline_s = time.monotonic() + _STOP_S_MAX
        # A fork that is under way still completes.
        while root.status() not in (psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE) and time.monotonic() < deadline_s:
            time.sleep(0.001)
    for process in process_tree(pid):
        with suppress(psutil.Error):
            process.kill()


def memory_used(tree: Collection[psutil.Process], *, inputs: Collection[FileId] = (), exact_above: int = 0) -> int:
    """The bytes that these processes hold; blocking. `inputs` are in-memory files that they were given.

    Up to `exact_above` the result is a cheap upper bound, which counts pages shared by forks once for each process.
    """
    if sys.platform != "linux":
        return _resident_bytes(tree)
    statuses = dict(entry for process in tree if (entry := _status(process.pid)) is not None)
    shared = _shared_bytes(statuses, inputs)
    bound = shared + sum(_private_bytes(status, {}) for status in statuses.values())
    if bound <= exact_above:
        return bound
    # A process that ends meanwhile has freed its memory, so its status is read again.
    return shared + sum(_private_bytes(_sizes(f"{one}/status"), _sizes(f"{one}/smaps_rollup")) for one in statuses)


def _tree_pids(root: int) -> list[int]:
    """psutil reads the status of every process on the machine, so the kernel's lists of children are preferred."""
    pids = [root]
    if not os.path.exists(_OWN_CHILDREN):
        with suppress(psutil.NoSuchProcess):
            pids += [child.pid for child in psutil.Process(root).children(recursive=True)]
        return pids
    for pid in pids:
        # Each thread has its own list.
        for thread in _entries(f"/proc/{pid}/task"):
            pids += map(int, _text(f"{thread}/children").split())
    # A process whose parent exits meanwhile can be listed twice.
    return list(dict.fromkeys(pids))


def _resident_bytes(tree: Iterable[psutil.Process]) -> int:
    """On macOS, only root may read the unique set size of another process."""
    total = 0
    for process in tree:
        with suppress(psutil.Error):
            total += process.memory_info().rss
    return total


def _status(pid: int) -> tuple[str, dict[str, int]] | None:
    """The process's folder in /proc, and its status there. It is another thread's if the main thread has exited."""
    for folder in chain([f"/proc/{pid}"], _entries(f"/proc/{pid}/task")):
        if "VmRSS" in (status := _sizes(f"{folder}/status")):
            return folder, status
    return None


def _private_bytes(status: dict[str, int], rollup: dict[str, int]) -> int:
    resident = rollup.get("Pss_Anon", status.get("RssAnon", status.get("VmRSS", 0)))
    return resident + rollup.get("SwapPss", status.get("VmSwap", 0)) + status.get("VmPTE", 0)


def _shared_bytes(folders: Collection[str], inputs: Collection[FileId]) -> int:
    scratch = {device: size for folder in folders for device, size in _scratch_folders(folder)}
    sizes: dict[FileId, int] = {}
    for folder in folders:
        for file, size in _mappings(folder):
            sizes[file] = max(size, sizes.get(file, 0))
    # An open file shows how much of it is really allocated.
    sizes.update(entry for folder in folders for entry in _open_files(folder))
    if sizes:
        # Decrypted datasets are memfds of this process, which a program without a sandbox opens by their paths.
        inputs = {*inputs, *dict(_open_files("/proc/self"))}
    files = sum(size for file, size in sizes.items() if file[0] not in scratch and file not in inputs)
    return files + sum(scratch.values())


def _scratch_folders(folder: str) -> Iterator[tuple[int, int]]:
    """The device and used bytes of each tmpfs that the process has to itself."""
    if sys.platform != "linux":
        return
    for name in _SCRATCH:
        with suppress(OSError):
            descriptor = os.open(os.path.join(folder, "root", name), os.O_PATH | os.O_DIRECTORY)
            try:
                device, usage = os.fstat(descriptor).st_dev, os.fstatvfs(descriptor)
            finally:
                os.close(descriptor)
            if device != os.stat(f"/{name}").st_dev:
                inodes = usage.f_files - usage.f_ffree
                yield device, (usage.f_blocks - usage.f_bfree) * usage.f_frsize + inodes * _INODE_BYTES


def _mappings(folder: str) -> Iterator[tuple[FileId, int]]:
    maps = _text(f"{folder}/maps")
    # Most processes have none, which this search finds out much faster.
    if _SHARED_NAME.search(maps) is None:
        return
    for start, end, mode, offset, major, minor, inode, nameless in _SHARED_MAPPING.findall(maps):
        # A named file in /dev/shm that is only read may be an input.
        if nameless or mode.startswith("rw"):
            file = os.makedev(int(major, 16), int(minor, 16)), int(inode)
            yield file, int(offset, 16) + int(end, 16) - int(start, 16)


def _open_files(folder: str) -> Iterator[tuple[FileId, int]]:
    for link in _entries(f"{folder}/fd"):
        with suppress(OSError):
            if _SHARED_FILE.match(os.readlink(link)):
                status = os.stat(link)
                yield (status.st_dev, status.st_ino), status.st_blocks * 512


def _sizes(file: str) -> dict[str, int]:
    return {name: int(kib) << 10 for name, kib in _SIZE.findall(_text(file))}


def _entries(folder: str) -> Iterator[str]:
    with suppress(OSError):
        yield from (f"{folder}/{name}" for name in os.listdir(folder))


def _text(file: str) -> str:
    with suppress(OSError):
        return _read(file)
    return ""


def _read(file: str) -> str:
    descriptor = os.open(file, os.O_RDONLY)
    try:
        return b"".join(iter(lambda: os.read(descriptor, _READ_BYTES), b"")).decode("latin-1")
    finally:
        os.close(descriptor)
