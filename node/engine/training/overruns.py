"""Lets training run to its end after the round has closed without it, in a job with a time limit.

Cancelling a request kills the worker. It would lose its optimizer's state, and load its data again within the next
round's time, so a member that was late once could be late forever. The result is discarded: it is never stored or sent.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from node.base.types import Digest
from node.core.averaging.round import GRACE_FACTOR, GRACE_MS
from node.engine.training.heartbeat import Heartbeat
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import JobView

IDLE_DEADLINES: Final = 3
"""Training that uses no CPU time for this many of the job's deadlines hangs, as in any other job."""


class Overruns:
    """Holds at most one such training for each job."""

    def __init__(self, worked_s: Callable[[Digest], float | None]) -> None:
        """`worked_s` returns the CPU time of a job's worker."""
        self._worked_s = worked_s
        self._tasks: dict[Digest, asyncio.Task[Any]] = {}

    async def run[T](
        self,
        job: JobView,
        train: Callable[[], Coroutine[object, object, T]],
        heartbeat: Callable[[], Heartbeat],
        is_late: Callable[[], bool],
    ) -> T:
        """Return the result of `train()`. If the caller is cancelled while this member `is_late`, it goes on."""
        if (limit_ms := JobSpec.of(job).cutoff_ms) is None:
            return await train()
        if (earlier := self._tasks.get(job.id)) is not None:
            async with heartbeat():
                await asyncio.wait([earlier])
        training = asyncio.create_task(train())
        try:
            await asyncio.wait([training])
        except asyncio.CancelledError:
            if is_late():
                self._keep(job, training, limit_ms)
            else:
                await _end(training)
            raise
        return training.result()

    async def stop(self, job: Digest) -> None:
        """End the job's training, if it has outlasted its round."""
        if (task := self._tasks.get(job)) is not None:
            await _end(task)

    async def stop_all(self) -> None:
        """End every training that has outlasted its round."""
        for job in tuple(self._tasks):
            await self.stop(job)

    def _keep(self, job: JobView, training: asyncio.Task[Any], limit_ms: int) -> None:
        watchdog = asyncio.create_task(self._cancel_if_stuck(job, training, limit_ms))

        def forget(_: object) -> None:
            watchdog.cancel()
            del self._tasks[job.id]
            _discard(training)

        self._tasks[job.id] = training
        training.add_done_callback(forget)

    async def _cancel_if_stuck(self, job: JobView, training: asyncio.Task[Any], limit_ms: int) -> None:
        idle_ms = IDLE_DEADLINES * job.terms.progress_deadline_ms
        previous_cpu_s = await asyncio.to_thread(self._worked_s, job.id)
        for _ in range(0, max(GRACE_MS, GRACE_FACTOR * limit_ms), idle_ms):
            await asyncio.sleep(idle_ms / 1000)
            worked_s = await asyncio.to_thread(self._worked_s, job.id)
            if worked_s is not None and worked_s == previous_cpu_s:
                break
            previous_cpu_s = worked_s
        training.cancel()


async def _end(training: asyncio.Task[Any]) -> None:
    training.add_done_callback(_discard)
    training.cancel()
    await asyncio.wait([training])


def _discard(training: asyncio.Task[Any]) -> None:
    """Retrieve the error, which asyncio would otherwise log. If its cause lasts, the next round reports it."""
    if not training.cancelled():
        training.exception()
