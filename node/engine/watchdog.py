"""Notices when the engine or a capability has stopped making progress, as on a disk that hangs.

A hung write raises no error, and the event loop keeps answering peers and commands. So the watchdog looks at what each
part of the daemon waits for:

- The engine waits only for its writes. It has stalled if one takes `WRITE_S_MAX`.
- A capability runs its blocking calls on threads. It has stalled if one of them has used no CPU time for `CALL_S_MAX`.
  A call that is merely long keeps using some. Only Linux reports another thread's CPU time.

Time is counted in ticks, so a daemon that was suspended or starved of CPU does not blame its disk for that. A stall
ends as soon as the write or call moves on.
"""

import asyncio
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import structlog

ENGINE: Final = "Engine"
TICK_S: Final = 1
WRITE_S_MAX: Final = 30
SNAPSHOT_S_MAX: Final = 1_800
"""For the one write that replaces the whole state."""
CALL_S_MAX: Final = 300
"""Longer than the time-outs of remote stores, and enough to sync a large model on a slow disk."""

log = structlog.get_logger()


@dataclass(eq=False, slots=True)
class _Wait:
    part: str
    limit_s: int
    read_progress: Callable[[], float]
    progress: float | None = None
    idle_s: int = 0


class Watchdog:
    """Watches one member's writes and blocking calls."""

    def __init__(self) -> None:
        self._waits: set[_Wait] = set()
        self._lock = threading.Lock()
        self._logged: set[str] = set()

    def writing(self, limit_s: int = WRITE_S_MAX) -> AbstractContextManager[None]:
        """Watch a write of the engine."""
        return self._watching(_Wait(ENGINE, limit_s, lambda: 0.0, progress=0.0))

    def calling(self, capability: str) -> AbstractContextManager[None]:
        """Watch a blocking call. Use this on the thread that makes it."""
        context: AbstractContextManager[None] = nullcontext()
        if sys.platform == "linux":
            clock = time.pthread_getcpuclockid(threading.get_ident())
            context = self._watching(_Wait(capability, CALL_S_MAX, partial(time.clock_gettime, clock)))
        return context

    def stalls(self) -> dict[str, int]:
        """The seconds without progress of each part that has stalled, by `ENGINE` or the capability's name."""
        stalls: dict[str, int] = {}
        for wait in self._current():
            if wait.idle_s >= wait.limit_s:
                stalls[wait.part] = max(wait.idle_s, stalls.get(wait.part, 0))
        return stalls

    @property
    def has_engine_stalled(self) -> bool:
        """Whether the member can neither vote nor submit, because a write hangs."""
        return ENGINE in self.stalls()

    async def run(self) -> None:
        """Tick until cancelled."""
        while True:
            await asyncio.sleep(TICK_S)
            self.tick()

    def tick(self) -> None:
        """Count `TICK_S` against every wait that has not moved since the previous tick."""
        for wait in self._current():
            # The thread may have ended meanwhile, and its clock with it.
            with suppress(OSError):
                progress = wait.read_progress()
                wait.idle_s = wait.idle_s + TICK_S if progress == wait.progress else 0
                wait.progress = progress
        stalled = set(self.stalls())
        for part in sorted(stalled - self._logged):
            log.warning("no progress", part=part)
        for part in sorted(self._logged - stalled):
            log.info("progress has resumed", part=part)
        self._logged = stalled

    def _current(self) -> list[_Wait]:
        with self._lock:
            return list(self._waits)

    @contextmanager
    def _watching(self, wait: _Wait) -> Iterator[None]:
        with self._lock:
            self._waits.add(wait)
        try:
            yield
        finally:
            with self._lock:
                self._waits.remove(wait)
