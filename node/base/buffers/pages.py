"""Recycles the pages of large buffers. The kernel clears every new page, which takes a fifth of a round's CPU time.

On Linux, `mremap` moves the huge pages of freed buffers into a new one of any size. So the pool cannot fragment, and
never has more pages than were once in use together. Other systems get new pages each time.

A recycled page still has its old content, such as unmasked values. Pass on only the bytes that you have written.
"""

import ctypes
import mmap
import os
import sys
import weakref
from contextlib import suppress
from functools import cache
from typing import Final

PAGE_BYTES: Final = 2 << 20
POOLED_BYTES_MIN: Final = 2 * PAGE_BYTES
"""The heap already reuses smaller buffers."""
_MREMAP_MAYMOVE_FIXED: Final = 3
_MADV_DONTFORK: Final = 10
_MADV_HUGEPAGE: Final = 14
_MAP_FAILED: Final = ctypes.c_void_p(-1).value

_free: list[int] = []
"""The addresses of the pool's pages. Finalizers add to it on any thread, so only atomic list operations are used."""


def take_pages(size: int) -> memoryview:
    """Uninitialized memory, aligned for direct I/O. It returns to the pool when its last view is gone.

    A forked child does not inherit it, and must not touch it. Raises `MemoryError`.
    """
    length = max(-(-size // PAGE_BYTES), 1) * PAGE_BYTES
    if not sys.platform.startswith("linux"):
        return memoryview(mmap.mmap(-1, length))[:size]
    start = _map_aligned(length)
    with suppress(IndexError):
        for address in range(start, start + length, PAGE_BYTES):
            if _libc().mremap(_free.pop(), PAGE_BYTES, PAGE_BYTES, _MREMAP_MAYMOVE_FIXED, address) == _MAP_FAILED:
                raise MemoryError
    owner = (ctypes.c_ubyte * length).from_address(start)
    weakref.finalize(owner, _give_back, os.getpid(), start, length).atexit = False
    return memoryview(owner).cast("B")[:size]


def release_pages() -> None:
    """Return the pool to the system."""
    with suppress(IndexError):
        while _free:
            _libc().munmap(_free.pop(), PAGE_BYTES)


def _map_aligned(length: int) -> int:
    libc = _libc()
    access = mmap.PROT_READ | mmap.PROT_WRITE
    mapped: int = libc.mmap(0, length + PAGE_BYTES, access, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, -1, 0)
    if mapped == _MAP_FAILED:
        raise MemoryError
    start = mapped + -mapped % PAGE_BYTES
    if start > mapped:
        libc.munmap(mapped, start - mapped)
    libc.munmap(start + length, mapped + PAGE_BYTES - start)
    # With small pages, a direct write takes as much CPU time as a cached one, and twice as long.
    libc.madvise(start, length, _MADV_HUGEPAGE)
    # open(2) forbids direct I/O from a private mapping while the process forks, as it does to start a worker.
    libc.madvise(start, length, _MADV_DONTFORK)
    return start


def _give_back(process_id: int, start: int, length: int) -> None:
    # In a forked child, these addresses may belong to something else.
    if process_id == os.getpid():
        _free.extend(range(start, start + length, PAGE_BYTES))


@cache
def _libc() -> ctypes.PyDLL:
    os.register_at_fork(after_in_child=_free.clear)
    # These calls are too short to release the GIL.
    libc = ctypes.PyDLL(None)
    word, integer = ctypes.c_size_t, ctypes.c_int
    libc.mmap.restype = libc.mremap.restype = word
    libc.mmap.argtypes = (word, word, integer, integer, integer, word)
    libc.mremap.argtypes = (word, word, word, integer, word)
    libc.madvise.argtypes = (word, word, integer)
    libc.munmap.argtypes = (word, word)
    return libc
