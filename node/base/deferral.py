"""Lets a check on the event loop wait for slow work. No other task runs between its last attempt and what follows."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from node.base.threads import as_awaitable


class Deferred(Exception):
    """A check has no answer until this work is done. So a caller that doesn't wait fails closed."""

    def __init__(self, work: Future[Any]) -> None:
        self.work = work


async def when_ready[T](check: Callable[[], T]) -> T:
    """Repeat a check until it no longer raises `Deferred`. The check itself reports a failure of the work."""
    while True:
        try:
            return check()
        except Deferred as deferred:
            work = deferred.work
        # Unlike awaiting it, this neither cancels the work for other callers nor raises its error.
        await asyncio.wait([as_awaitable(work)])
