"""Tunes glibc's allocator in the daemon. Does nothing with other C libraries.

By default glibc opens a heap for nearly every thread, and threads cannot use each other's free memory, so that the
daemon's memory would grow with its chain. It also moves buffers of up to 32 MB onto the heap once one has been freed.
Models and updates then fragment the heap, and their memory is never returned to the system.
"""

import ctypes

HEAPS_MAX = 2
MAPPED_BYTES_MIN = 3 << 20
"""Buffers of this size are mapped and unmapped one by one. Transfer chunks are smaller, and reuse heap memory."""
FREE_BYTES_MAX = 16 << 20
"""Free memory at the top of a heap beyond this is returned to the system."""
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
"""From glibc's malloc.h."""


def settle_allocator() -> None:
    """Set the limits. Call this before the process starts threads."""
    if (choose := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        choose(_M_ARENA_MAX, HEAPS_MAX)
        choose(_M_MMAP_THRESHOLD, MAPPED_BYTES_MIN)
        choose(_M_TRIM_THRESHOLD, FREE_BYTES_MAX)
