"""Writes a large model on a thread of its own, so that the next round can train while the disk works."""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import CancelledError, Future, ThreadPoolExecutor
from dataclasses import dataclass
from queue import SimpleQueue

from node.base.types import Digest

BEHIND_BYTES_MIN = 4 << 20
"""A smaller model is synced before the next round starts."""


@dataclass(frozen=True, slots=True)
class PendingWrite:
    """A model file whose digest is known, and which may not be on disk yet."""

    digest: Digest
    future: Future[None]

    @property
    def has_failed(self) -> bool:
        return self.future.done() and self.future.exception() is not None

    async def synced(self) -> None:
        """Wait until the file would survive a power loss. Raises `OSError`."""
        await asyncio.to_thread(self.future.result)


def write_behind(write: Callable[[Iterable[memoryview]], None], parts: Iterable[memoryview]) -> Future[None]:
    """Consume `parts`, and pass them to `write` without waiting for it. They must not change afterwards. Blocking.

    If `parts` raises an error, so does the iterator that `write` gets, and this returns only once `write` has ended.
    """
    queue = SimpleQueue[memoryview | None]()
    is_complete = False

    def queued() -> Iterator[memoryview]:
        while (part := queue.get()) is not None:
            yield part
        if not is_complete:
            raise CancelledError

    thread = ThreadPoolExecutor(1, "model")
    future = thread.submit(write, queued())
    try:
        for part in parts:
            queue.put(part)
        is_complete = True
    finally:
        queue.put(None)
        thread.shutdown(wait=not is_complete)
    return future
