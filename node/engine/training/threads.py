"""Runs heavy work on a worker thread, and light work directly."""

import asyncio
from collections.abc import Callable
from typing import TypeVar, TypeVarTuple

T = TypeVar("T")
Ts = TypeVarTuple("Ts")

INLINE_BYTES_MAX = 16 << 10
"""Up to this size, hashing is faster than a thread switch, of which a round needs about twenty. Hashing more on the
event loop would delay consensus votes."""


async def to_thread_if_large(size: int, work: Callable[[*Ts], T], *args: *Ts) -> T:
    """Call `work`, which processes `size` bytes, on a worker thread if `size` exceeds `INLINE_BYTES_MAX`."""
    return work(*args) if size <= INLINE_BYTES_MAX else await asyncio.to_thread(work, *args)
