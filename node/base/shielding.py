"""Waits for work that must go on if its caller is cancelled."""

import asyncio
from collections.abc import Awaitable


async def shielded[T](work: Awaitable[T]) -> T:
    """Like `asyncio.shield`, but a later error of the work is logged only if nobody retrieves it.

    Since Python 3.14, `asyncio.shield` prints the traceback of every error that follows a cancellation, even of one
    that the caller expects and handles.
    """
    future = asyncio.ensure_future(work)
    if not future.done():
        await asyncio.wait([future])
    return future.result()
