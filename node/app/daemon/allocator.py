"""Tunes glibc's allocator for the daemon. Does nothing with other C libraries.

By default, glibc creates an arena for nearly every thread and doesn't share free memory between arenas, so the daemon's
memory would grow with its chain. It also raises its mmap threshold, up to 32 MB, whenever a mapped buffer is freed.
Models and updates then fragment the heap, and their memory is never returned to the system.
"""

import ctypes

HEAPS_MAX = 2
MAPPED_BYTES_MIN = 3 << 20
"""Buffers of at least this size use mmap. Transfer chunks are smaller, so they reuse heap memory."""
FREE_BYTES_MAX = 64 << 20
"""Free memory at the top of a heap beyond this is returned to the system."""
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_ARENA_MAX = -1, -3, -8
"""From glibc's malloc.h."""


def tune_allocator() -> None:
    """Set the limits. Call this before the process starts threads."""
    if (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        mallopt(_M_ARENA_MAX, HEAPS_MAX)
        mallopt(_M_MMAP_THRESHOLD, MAPPED_BYTES_MIN)
        mallopt(_M_TRIM_THRESHOLD, FREE_BYTES_MAX)
