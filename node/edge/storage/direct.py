"""Writes large files past the page cache, where allocating and freeing pages would take most of the CPU time."""

import errno
import os
from collections.abc import Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import chain

from node.base.buffers.pages import take_pages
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
    remaining = iter(parts)
    head = bytearray()
    for part in remaining:
        if len(head) + len(part) >= BLOCK_BYTES:
            _write_blocks(descriptor, chain([memoryview(head), part], remaining), cached)
            return
        head += part
    # A small file takes no huge pages, which would stay in the pool of an idle daemon.
    _write_all(descriptor, memoryview(head))


def _write_blocks(descriptor: int, parts: Iterable[bytes | memoryview], cached: bool) -> None:
    # The disk writes one block while the other is filled.
    block, other = take_pages(BLOCK_BYTES), take_pages(BLOCK_BYTES)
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
                    writing = disk.submit(write_block, descriptor, block, cached)
                    block, other, filled = other, block, 0
    if writing is not None:
        writing.result()
    _write_all(descriptor, block[:filled])


def write_block(descriptor: int, block: memoryview, cached: bool) -> None:
    """Write at the descriptor's position. Unless `cached`, that and the block must be aligned. Raises `OSError`."""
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
