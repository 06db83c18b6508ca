"""Writes large files past the page cache, where allocating and freeing pages would take most of the CPU time."""

import errno
import mmap
import os
import sys
from collections.abc import Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress

from node.base.extras import optional_imports
from node.base.machine import start_writeback

with optional_imports("fcntl"):
    import fcntl

BLOCK_BYTES = 4 << 20
"""A multiple of every disk's sector size. The rest of a file, and so all of a small one, goes through the cache."""
_O_DIRECT: int = getattr(os, "O_DIRECT", 0)


def write_parts(descriptor: int, parts: Iterable[bytes | memoryview], *, cached: bool = False) -> None:
    """Fill a new file, without syncing it. Raises `OSError`.

    Uses `O_DIRECT` unless the file should stay `cached`, or the system rejects it.
    """
    # The disk writes one block while the other is filled.
    block, other = _aligned_block(), _aligned_block()
    filled = 0
    writing: Future[None] | None = None
    with ThreadPoolExecutor(1, "disk") as disk:
        for part in parts:
            rest = memoryview(part)
            while rest:
                count = min(len(rest), BLOCK_BYTES - filled)
                block[filled : filled + count], rest = rest[:count], rest[count:]
                filled += count
                if filled == BLOCK_BYTES:
                    if writing is not None:
                        writing.result()
                    writing = disk.submit(_write_block, descriptor, block, cached)
                    block, other, filled = other, block, 0
    if writing is not None:
        writing.result()
    _write_all(descriptor, block[:filled])


def _aligned_block() -> memoryview:
    block = mmap.mmap(-1, BLOCK_BYTES, flags=mmap.MAP_PRIVATE)
    if sys.platform == "linux":
        # open(2) forbids direct I/O from a private mapping while the process forks, as it does to start a worker.
        block.madvise(mmap.MADV_DONTFORK)
        # With small pages, a direct write took as much CPU time as a cached one, and twice as long.
        with suppress(OSError):
            block.madvise(mmap.MADV_HUGEPAGE)
    return memoryview(block)


def _write_block(descriptor: int, block: memoryview, cached: bool) -> None:
    done = 0 if cached else _write_directly(descriptor, block)
    if done < len(block):
        _write_all(descriptor, block[done:])
        start_writeback(descriptor)


def _write_directly(descriptor: int, block: memoryview) -> int:
    """Returns the number of bytes written: none without `O_DIRECT`, and possibly only some if the disk is full."""
    if not _O_DIRECT:
        return 0
    flags = fcntl.fcntl(descriptor, fcntl.F_GETFL)
    try:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, flags | _O_DIRECT)
        return os.write(descriptor, block)
    except OSError as error:
        # Some file systems reject the flag, and others the write.
        if error.errno not in (errno.EINVAL, errno.EOPNOTSUPP):
            raise
        return 0
    finally:
        fcntl.fcntl(descriptor, fcntl.F_SETFL, flags)


def _write_all(descriptor: int, content: memoryview) -> None:
    while content:
        content = content[os.write(descriptor, content) :]
