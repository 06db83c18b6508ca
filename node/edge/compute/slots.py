"""Allocates this machine's cores, memory and GPUs to task items: urgent batches (ranges) first, then FIFO."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import astuple, dataclass, field
from typing import Any

from node.base.work import Resources, WorkError, WorkRange

PendingItems = deque[tuple[int, Any]]
"""Items that have not started, with their indexes in the range."""


def fits(needs: Iterable[Resources], within: Resources) -> bool:
    """Whether the sum of `needs` fits within the given resources."""
    amounts = zip(*map(astuple, needs), strict=True)
    return all(sum(wanted) <= available for wanted, available in zip(amounts, astuple(within), strict=True))


def places(needs: Resources, within: Resources) -> int:
    """How many items with these needs can run concurrently."""
    pairs: list[tuple[int, int]] = list(zip(astuple(needs), astuple(within), strict=True))
    return min(available // needed for needed, available in pairs if needed)


@dataclass(slots=True, eq=False)
class _Slot:
    """One item's allocation, granted or pending."""

    needs: Resources
    pool: str
    pool_size: Resources
    granted: asyncio.Future[None] = field(default_factory=asyncio.Future)


class Room:
    """Tracks the granted slots and the queue of waiting ones."""

    def __init__(self, total: Resources) -> None:
        self.total = total
        self._taken: list[_Slot] = []
        self._waiting: list[_Slot] = []

    def resize(self, total: Resources) -> None:
        """Change the total, as a cluster gains or loses workers. Granted slots stay."""
        self.total = Resources(total.cpu, total.memory_bytes, total.gpu)
        self._grant()

    @asynccontextmanager
    async def place(self, work: WorkRange) -> AsyncIterator[None]:
        """Acquire a slot for one item. Raises `WorkError` if it can no longer fit."""
        slot = _Slot(work.needs, work.pool, work.pool_size or self.total)
        self._waiting.insert(0 if work.is_urgent else len(self._waiting), slot)
        self._grant()
        try:
            await slot.granted
            yield
        finally:
            if slot in self._taken:
                self._taken.remove(slot)
            else:
                self._waiting.remove(slot)
            self._grant()

    async def fill(self, work: WorkRange, run: Callable[[PendingItems], Awaitable[None]]) -> None:
        """Call `run` in as many slots as the range can use, until no item is left. Raises `WorkError`."""
        size = work.pool_size or self.total
        if not (fitting := places(work.needs, size)):
            raise WorkError(f"An item needs {_describe(work.needs)}, but its pool has {_describe(size)}.")
        if not places(work.needs, self.total):
            raise WorkError(f"An item needs {_describe(work.needs)}, but the machine has {_describe(self.total)}.")
        pending = deque(enumerate(work.items))

        async def in_one_slot() -> None:
            async with self.place(work):
                await run(pending)

        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(min(1 if work.is_repeat else fitting, len(pending))):
                    group.create_task(in_one_slot())
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    def _grant(self) -> None:
        for slot in self._waiting:
            # After the cluster has shrunk, such an item would block the queue forever.
            if not slot.granted.done() and not fits([slot.needs], self.total):
                reason = f"An item needs {_describe(slot.needs)}, but the cluster now has {_describe(self.total)}."
                slot.granted.set_exception(WorkError(reason))
        for slot in tuple(self._waiting):
            in_pool = [other.needs for other in self._taken if other.pool == slot.pool]
            # A cancelled or failed slot leaves the queue only when its task resumes.
            if slot.granted.done() or not fits([slot.needs, *in_pool], slot.pool_size):
                continue
            if not fits([slot.needs, *(other.needs for other in self._taken)], self.total):
                # Later requests wait too, or small items would starve a large one.
                return
            self._waiting.remove(slot)
            self._taken.append(slot)
            slot.granted.set_result(None)


def _describe(amount: Resources) -> str:
    """Format resources for a message."""
    cores = "1 core" if amount.cpu == 1 else f"{amount.cpu} cores"
    gpus = "" if not amount.gpu else ", 1 GPU" if amount.gpu == 1 else f", {amount.gpu} GPUs"
    return f"{cores}{gpus} and {amount.memory_bytes >> 20} MiB of memory"
