"""Functions that Linux and macOS provide in different ways."""

import ctypes
import math
import os
import sys
from contextlib import suppress
from pathlib import Path

from node.base import cgroups
from node.base.extras import optional_imports

with optional_imports("fcntl"):
    import fcntl

_CLOSE_ON_EXEC_SEALABLE = ctypes.c_uint(1 | 2)
"""`MFD_CLOEXEC` and `MFD_ALLOW_SEALING` in Linux's memfd.h."""
_ADD_SEALS = 1033
"""`F_ADD_SEALS` in Linux's fcntl.h, which some builds of Python don't name."""
_ALL_SEALS = 1 | 2 | 4 | 8
"""No more seals, no shrinking, no growing, no writing."""
_SYNC_FILE_RANGE_WRITE = ctypes.c_uint(2)
"""From Linux's fs.h."""


def usable_cores(proc: Path = cgroups.SELF) -> int:
    """How many cores this process may use; a container's quota is rounded up."""
    cores = os.cpu_count() or 1
    if sys.platform == "linux":
        cores = len(os.sched_getaffinity(0))
    quota = cgroups.cpu_limit(proc)
    return cores if quota is None else min(cores, math.ceil(quota.cores))


def sync_file(descriptor: int) -> None:
    """Write the file or folder to the disk, so that it survives a power loss. Raises `OSError`."""
    if sys.platform == "darwin":
        # On macOS, fsync(2) leaves data in the drive's cache. Not every file system supports this stronger call.
        with suppress(OSError):
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
    os.fsync(descriptor)


def start_writeback(descriptor: int) -> None:
    """Have Linux begin to write the file to the disk, so that `sync_file` has less to wait for. Guarantees nothing."""
    if (sync_file_range := getattr(ctypes.CDLL(None), "sync_file_range", None)) is not None:
        sync_file_range(descriptor, ctypes.c_int64(0), ctypes.c_int64(0), _SYNC_FILE_RANGE_WRITE)


def trim_heap() -> None:
    """Return the heap's free pages to the system. On its own, glibc returns only those at the end of the heap."""
    if (malloc_trim := getattr(ctypes.CDLL(None), "malloc_trim", None)) is not None:
        malloc_trim(ctypes.c_size_t(0))


def memory_file(name: str) -> int | None:
    """Create a file that exists only in memory, and return its descriptor; None if the system does not support this.

    The name is only shown in lists of open files. Raises `OSError`.
    """
    # Calls the C library, because Python lacks `os.memfd_create` if it was built for an older one, as in conda-forge.
    library = ctypes.CDLL(None, use_errno=True)
    if not hasattr(library, "memfd_create"):
        return None
    descriptor = int(library.memfd_create(os.fsencode(name), _CLOSE_ON_EXEC_SEALABLE))
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor


def seal_memory_file(descriptor: int) -> None:
    """Make the in-memory file immutable for every process that opens it. Raises `OSError`."""
    fcntl.fcntl(descriptor, _ADD_SEALS, _ALL_SEALS)
