"""Shares out the cores, memory and GPUs of this machine. Urgent ranges go first, then who asked first."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import astuple, dataclass, field
from typing import Any

from node.base.work import Resources, WorkError, WorkRange

Left = deque[tuple[int, Any]]
"""Items that nobody has begun, with their places in the range."""


def fits(needs: Iterable[Resources], within: Resources) -> bool:
    """Whether all these fit in together."""
    amounts = zip(*map(astuple, needs), strict=True)
    return all(sum(wanted) <= most for wanted, most in zip(amounts, astuple(within), strict=True))


def places(needs: Resources, within: Resources) -> int:
    """How many items with these needs fit side by side."""
    pairs: list[tuple[int, int]] = list(zip(astuple(needs), astuple(within), strict=True))
    return min(most // least for least, most in pairs if least)


@dataclass(slots=True, eq=False)
class _Place:
    """One item's, taken or waited for."""

    needs: Resources
    pool: str
    pool_size: Resources
    gpus: "asyncio.Future[tuple[int, ...]]" = field(default_factory=asyncio.Future)
    """Done when the place is taken."""


class Room:
    """What is in use, and who waits."""

    def __init__(self, total: Resources) -> None:
        self.total = total
        self._gpus = set(range(total.gpu))
        self._taken: list[_Place] = []
        self._waiting: list[_Place] = []

    @asynccontextmanager
    async def place(self, work: WorkRange) -> AsyncIterator[tuple[int, ...]]:
        """Wait for a place for one item, and hold it; gives the numbers of its GPUs."""
        place = _Place(work.needs, work.pool, work.pool_size or self.total)
        self._waiting.insert(0 if work.is_urgent else len(self._waiting), place)
        self._serve()
        try:
            yield await place.gpus
        finally:
            if place in self._taken:
                self._taken.remove(place)
                self._gpus.update(place.gpus.result())
            else:
                self._waiting.remove(place)
            self._serve()

    async def fill(self, work: WorkRange, run: "Callable[[Left, tuple[int, ...]], Awaitable[None]]") -> None:
        """Call `run` in as many places as the range can use, until no item is left. Raises `WorkError`."""
        size = work.pool_size or self.total
        if not (fitting := places(work.needs, size)):
            raise WorkError(f"An item needs {in_words(work.needs)}, and there are {in_words(size)}.")
        left = deque(enumerate(work.items))

        async def in_one_place() -> None:
            async with self.place(work) as gpus:
                await run(left, gpus)

        try:
            async with asyncio.TaskGroup() as group:
                for _ in range(min(1 if work.is_repeat else fitting, len(left))):
                    group.create_task(in_one_place())
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None

    def _serve(self) -> None:
        for place in tuple(self._waiting):
            in_pool = [other.needs for other in self._taken if other.pool == place.pool]
            # A cancelled one leaves the queue only when its task runs again.
            if place.gpus.cancelled() or not fits([place.needs, *in_pool], place.pool_size):
                continue
            if not fits([place.needs, *(other.needs for other in self._taken)], self.total):
                # Whoever comes later waits, too: small items would keep a large one out for ever.
                return
            self._waiting.remove(place)
            self._taken.append(place)
            place.gpus.set_result(tuple(self._gpus.pop() for _ in range(place.needs.gpu)))


def in_words(amount: Resources) -> str:
    """For messages."""
    cores = "1 core" if amount.cpu == 1 else f"{amount.cpu} cores"
    gpus = f", {amount.gpu} GPUs" if amount.gpu else ""
    return f"{cores}{gpus} and {amount.memory_bytes >> 20} MiB of memory"
