"""Announces progress during a long step, so that the other participants do not report this member as late."""

import asyncio
from collections.abc import Callable
from dataclasses import replace

from node.base.ports import Clock
from node.engine.exchange import Watch

BEAT_S = 1.0
REPEAT_AFTER_MS = 500
QUEUE_LINE = "waiting in the queue"
STEP_MS_MAX = 120_000
"""Heartbeats for a single step stop after this long, even if it still uses CPU time, unless it processes more bytes."""


class Heartbeat:
    """A context manager that announces progress once a second."""

    def __init__(
        self,
        line: str,
        watch: Watch,
        clock: Clock,
        worked_s: Callable[[], float | None] = lambda: None,
        quiet_ms: int = STEP_MS_MAX,
        must_wait: Callable[[], bool] = lambda: False,
        step_ms_max: float = STEP_MS_MAX,
        is_queued: Callable[[], bool] = lambda: False,
        is_needed: Callable[[], bool] = lambda: False,
    ) -> None:
        """`worked_s` returns the worker process's CPU time. Heartbeats stop if it is unchanged for `quiet_ms`.

        While `must_wait()` is true, neither that limit nor `step_ms_max` applies. While the worker `is_queued` on
        a cluster, heartbeats say so. They then stop after `STEP_MS_MAX`, unless this member `is_needed` for the round.
        """
        self._line = line
        self._watch = watch
        self._clock = clock
        self._worked_s = worked_s
        self._quiet_ms = quiet_ms
        self._must_wait = must_wait
        self._step_ms_max = step_ms_max
        self._is_queued = is_queued
        self._is_needed = is_needed
        self._since_ms = clock.now().mono_ms

    def line(self, line: str) -> None:
        """Report a completed step, with text for display."""
        self._line, self._since_ms = line, self._clock.now().mono_ms
        self._watch.waiting(line)

    async def __aenter__(self) -> Heartbeat:
        self._watch.progress.restart()
        self._task = asyncio.create_task(self._run())
        return self

    async def __aexit__(self, *_: object) -> None:
        # A cancelled task's traceback refers to `self`. Keeping the task would form a reference cycle, which holds the
        # whole training round in memory until the garbage collector runs.
        task = self._task
        del self._task
        self._watch.progress.restart()
        task.cancel()
        await asyncio.wait([task])

    async def _run(self) -> None:
        previous_cpu_s: float | None = None
        active_at_ms = self._since_ms
        processed = 0
        while True:
            if processed != self._watch.progress.done:
                processed = self._watch.progress.done
                self._since_ms = self._clock.now().mono_ms
            if self._is_queued():
                await self._wait_in_queue()
            until_ms = min(self._since_ms + self._step_ms_max, max(active_at_ms, self._since_ms) + self._quiet_ms)
            if self._clock.now().mono_ms < until_ms or self._must_wait():
                self._watch.waiting(self._line)
            await asyncio.sleep(BEAT_S)
            worked_s = await asyncio.to_thread(self._worked_s)
            if worked_s is None or worked_s != previous_cpu_s:
                previous_cpu_s, active_at_ms = worked_s, self._clock.now().mono_ms

    async def _wait_in_queue(self) -> None:
        until_ms = self._clock.now().mono_ms + STEP_MS_MAX
        while self._is_queued():
            if self._clock.now().mono_ms < until_ms or self._is_needed():
                self._watch.waiting(QUEUE_LINE)
            await asyncio.sleep(BEAT_S)
        self._since_ms = self._clock.now().mono_ms


def without_repeats(watch: Watch, clock: Clock) -> Watch:
    """For work with many short steps, each of which begins with a heartbeat. A line passes twice a second at most."""
    reported_ms: dict[str, int] = {}

    def waiting(line: str) -> None:
        now_ms = clock.now().mono_ms
        if line not in reported_ms or now_ms >= reported_ms[line] + REPEAT_AFTER_MS:
            reported_ms[line] = now_ms
            watch.waiting(line)

    return replace(watch, waiting=waiting)
