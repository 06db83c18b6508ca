"""Runs heavy work on a worker thread, and light work directly."""

import asyncio
from collections.abc import Callable
from typing import TypeVarTuple

from node.base.buffers.pages import release_pages
from node.base.machine import trim_heap

Ts = TypeVarTuple("Ts")

INLINE_BYTES_MAX = 256 << 10
"""Up to this size, hashing is faster than a thread switch, of which a round needs about twenty. Hashing more on the
event loop would delay consensus votes."""
TRIM_VALUES_MIN = 1 << 20
"""The chunks of a smaller model are not worth returning to the system."""


async def to_thread_if_large[*Ts, T](size: int, work: Callable[[*Ts], T], *args: *Ts) -> T:
    """Call `work`, which processes `size` bytes, on a worker thread if `size` exceeds `INLINE_BYTES_MAX`."""
    return work(*args) if size <= INLINE_BYTES_MAX else await asyncio.to_thread(work, *args)


async def return_freed_memory(length: int) -> None:
    """Return the heap that the transfers of a model with `length` values used. Large buffers cannot reuse it."""
    if length >= TRIM_VALUES_MIN:
        await asyncio.to_thread(release_pages)
        await asyncio.to_thread(trim_heap)
