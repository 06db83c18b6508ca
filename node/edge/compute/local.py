"""The engine that runs items on this machine's cores, in processes that stay warm between items."""

import asyncio
import json
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, Final

from node.base.gpus import Gpu, visible_gpus
from node.base.sandbox.memory import process_tree
from node.base.sandbox.sandbox import uses_sandbox
from node.base.work import ItemResult, Resources, WorkProgram, WorkRange
from node.edge.compute.gpu_locks import LockedGpus, lock_gpus
from node.edge.compute.slots import PendingItems, Room, fits
from node.edge.compute.usage import whole_machine
from node.edge.compute.worker import Worker

IDLE_S: Final = 30.0
"""How long an idle process is kept."""
GPU_IDLE_S: Final = 3.0
"""The same for a process with GPUs, which another Dask worker or daemon may be waiting for."""
WATCH_S: Final = 0.5
PROCESSES_MAX: Final = 200
"""The maximum number of processes that one item may start."""


@dataclass(slots=True, eq=False)
class _WarmProcess:
    """A process that may run further items of the same kind."""

    key: tuple[Any, ...]
    worker: Worker
    needs: Resources
    pool: str
    gpus: LockedGpus
    """Held as long as the process lives, because it keeps its GPU memory between items."""
    idle_since: float | None = None


class LocalEngine:
    """Implements `WorkEngine`."""

    def __init__(
        self,
        total: Resources | None = None,
        *,
        needs_sandbox: Callable[[WorkProgram], bool] = lambda _program: True,
        unconfined: bool = False,
        gpus: Sequence[Gpu] | None = None,
    ) -> None:
        """`total` limits the resources to use; the default is the whole machine.

        `needs_sandbox` selects the programs to sandbox. `unconfined` lets them run where no sandbox is available.
        `gpus` replaces the visible GPUs.
        """
        self._unconfined = unconfined
        self._slots = Room(total or whole_machine())
        self._gpus = (visible_gpus() if gpus is None else gpus)[: self._slots.total.gpu]
        self._needs_sandbox = needs_sandbox
        self._warm: list[_WarmProcess] = []
        self._starting: list[Resources] = []
        """The resources of the processes that are starting."""
        self._watching: asyncio.Task[None] | None = None

    async def capacity(self) -> Resources:
        return self._slots.total

    async def run(self, work: WorkRange, on_result: Callable[[ItemResult], None]) -> None:
        await self.run_as(work, on_result, needs_sandbox=self._needs_sandbox(work.program), unconfined=self._unconfined)

    async def run_as(
        self, work: WorkRange, on_result: Callable[[ItemResult], None], *, needs_sandbox: bool, unconfined: bool
    ) -> None:
        """Like `run`, with the caller's sandbox policy: several members may share a Dask worker."""
        is_sandboxed = needs_sandbox or work.is_foreign
        if is_sandboxed and (unconfined or not needs_sandbox):
            is_sandboxed = await asyncio.to_thread(uses_sandbox, unconfined=True)
        is_sandboxed = is_sandboxed or work.requires_sandbox
        await self._slots.fill(work, lambda pending: self._run_sequentially(work, pending, is_sandboxed, on_result))

    def processes(self) -> list[tuple[str, int]]:
        return [(warm.pool, warm.worker.pid) for warm in self._warm]

    async def vacate(self, pool: str) -> None:
        for warm in [warm for warm in self._idle() if warm.pool == pool]:
            await self._end(warm)

    async def close(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
        while self._warm:
            await self._end(self._warm[-1])

    async def _run_sequentially(
        self,
        work: WorkRange,
        pending: PendingItems,
        is_sandboxed: bool,
        on_result: Callable[[ItemResult], None],
    ) -> None:
        """Run items sequentially in one slot until none are left."""
        while pending:
            warm = await self._process_for(work, is_sandboxed)
            try:
                while pending and warm.worker.lives:
                    on_result(await warm.worker.run(*pending.popleft(), work))
            finally:
                warm.idle_since = time.monotonic()
                if not warm.worker.lives:
                    await self._end(warm)

    async def _process_for(self, work: WorkRange, is_sandboxed: bool) -> _WarmProcess:
        """A process with the range's program: an idle one, or a new one."""
        key = (*_key(work), is_sandboxed)
        for warm in self._idle():
            if warm.key == key and warm.worker.lives:
                warm.idle_since = None
                return warm
        self._starting.append(work.needs)
        try:
            # Recompute the list each time: while one process exits, other ranges may take or stop idle ones.
            while (idle := self._idle()) and not self._all_fit():
                await self._end(idle[0])
            gpus = await lock_gpus(self._gpus, work.needs.gpu)
            with ExitStack() as on_error:
                on_error.callback(gpus.release)
                worker = await Worker.start(work, gpus.gpus, is_sandboxed=is_sandboxed)
                on_error.pop_all()
        finally:
            self._starting.remove(work.needs)
        warm = _WarmProcess(key, worker, work.needs, work.pool, gpus)
        self._warm.append(warm)
        if self._watching is None or self._watching.done():
            self._watching = asyncio.create_task(self._watch())
        return warm

    def _idle(self) -> list[_WarmProcess]:
        return [warm for warm in self._warm if warm.idle_since is not None]

    def _all_fit(self) -> bool:
        return fits([*self._starting, *(warm.needs for warm in self._warm)], self._slots.total)

    async def _end(self, warm: _WarmProcess) -> None:
        if warm in self._warm:
            self._warm.remove(warm)
            try:
                await warm.worker.close()
            finally:
                warm.gpus.release()

    async def _watch(self) -> None:
        """Stop processes that are idle or start too many children. Each worker enforces its own memory limit."""
        while self._warm:
            await asyncio.sleep(WATCH_S)
            for warm in tuple(self._warm):
                idle_s = GPU_IDLE_S if warm.needs.gpu else IDLE_S
                if warm.idle_since is not None and warm.idle_since < time.monotonic() - idle_s:
                    await self._end(warm)
                elif len(await asyncio.to_thread(process_tree, warm.worker.pid)) > PROCESSES_MAX:
                    warm.worker.stop(f"The item started more than {PROCESSES_MAX} processes.")


def _key(work: WorkRange) -> tuple[Any, ...]:
    """Ranges with the same key can share a process."""
    inputs = [path.stat() for path in (work.data, *work.files.values()) if path is not None]
    return (
        *(work.program.source, work.function, json.dumps(dict(work.config), sort_keys=True), work.data),
        *(sorted(work.files.items()), work.needs, work.pool),
        object() if work.is_repeat else None,
        *((stat.st_ino, stat.st_size, stat.st_mtime_ns) for stat in inputs),
    )
