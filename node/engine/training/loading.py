"""Loads a job's data in a task that outlives the training round.

Cancelling a request kills the learner process. If loading were cancelled with its round, a load that takes longer than
a round would restart every time and never finish.
"""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.types import Digest
from node.engine.training.overruns import Overruns

IDLE_S = 300.0
"""Loading is stopped if its process uses no CPU time between two checks this far apart. It may be waiting for I/O."""

STILL_LOADING = Message.note(
    "data-loading", "Your data is still loading. Training continues without it, and this member joins when it is ready."
)


class LoadEvents(Protocol):
    """Callbacks for the progress of a load."""

    def on_loading(self, job: Digest, is_running: bool) -> None:
        """Loading began or ended."""
        ...

    def on_load_failed(self, job: Digest, error: BaseException) -> None:
        """Loading failed after the training round had stopped waiting for it."""
        ...


@dataclass(slots=True)
class _Load:
    task: asyncio.Task[Any]
    is_awaited: bool = True


class Loader:
    """Runs at most one load for each job."""

    def __init__(self, worked_s: Callable[[Digest], float | None], events: LoadEvents) -> None:
        """`worked_s` returns the CPU time of a job's learner process."""
        self._worked_s = worked_s
        self._events = events
        self._loads: dict[Digest, _Load] = {}
        self.overruns = Overruns(worked_s)
        """The other work that outlives a round. It stops with the loads."""

    def is_loading(self, job: Digest) -> bool:
        """Whether the job's data is being loaded."""
        return job in self._loads

    async def run[T](self, job: Digest, load: Callable[[], Coroutine[object, object, T]]) -> T:
        """Return the result of `load()`, which continues if the caller is cancelled. Raises `LearnerError`."""
        while job in self._loads:
            await asyncio.wait([self._loads[job].task])
        # Every round and every sum asks for its data. Once that is loaded, the task ends at once, and nobody is told.
        task = asyncio.Task(self._run_with_watchdog(job, load), loop=asyncio.get_running_loop(), eager_start=True)
        if not task.done():
            await self._wait_for(job, task)
        if isinstance(error := task.exception(), LearnerError):
            # Raising the task's own error would tie the caller's frames, and their models, into a reference cycle.
            raise LearnerError(str(error)).with_crash(error.crash)
        return task.result()

    async def stop(self, job: Digest) -> None:
        """Stop loading the job's data."""
        await self.overruns.stop(job)
        if job in self._loads:
            task = self._loads[job].task
            task.cancel()
            await asyncio.wait([task])

    async def stop_all(self) -> None:
        """Stop every load."""
        await self.overruns.stop_all()
        for job in tuple(self._loads):
            await self.stop(job)

    async def _wait_for(self, job: Digest, task: asyncio.Task[Any]) -> None:
        running = self._loads[job] = _Load(task)
        task.add_done_callback(partial(self._ended, job))
        self._events.on_loading(job, True)
        try:
            await asyncio.wait([task])
        finally:
            running.is_awaited = False

    def _ended(self, job: Digest, task: asyncio.Task[Any]) -> None:
        is_awaited = self._loads.pop(job).is_awaited
        if not task.cancelled() and (error := task.exception()) is not None and not is_awaited:
            self._events.on_load_failed(job, error)
        self._events.on_loading(job, False)

    async def _run_with_watchdog[T](self, job: Digest, load: Callable[[], Coroutine[object, object, T]]) -> T:
        try:
            async with asyncio.timeout(None) as limit:
                watchdog = asyncio.create_task(self._expire_when_idle(job, limit))
                try:
                    return await load()
                finally:
                    watchdog.cancel()
        except TimeoutError as error:
            raise LearnerError(
                f"Loading the data was stopped because it used no CPU time for {IDLE_S:.0f} s."
            ) from error

    async def _expire_when_idle(self, job: Digest, limit: asyncio.Timeout) -> None:
        previous_cpu_s: float | None = None
        while True:
            await asyncio.sleep(IDLE_S)
            worked_s = await asyncio.to_thread(self._worked_s, job)
            if worked_s is not None and worked_s == previous_cpu_s:
                limit.reschedule(0)
                return
            previous_cpu_s = worked_s
