"""Limits the number of glibc's heaps in the daemon. Does nothing with other C libraries.

By default glibc opens a heap for nearly every thread, and threads cannot use each other's free memory, so that the
daemon's memory would grow with its chain.
"""

import ctypes

HEAPS_MAX = 2
_M_ARENA_MAX = -8
"""From glibc's malloc.h."""


def settle_allocator() -> None:
    """Set the limit. Call this before the process starts threads."""
    if (choose := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        choose(_M_ARENA_MAX, HEAPS_MAX)
