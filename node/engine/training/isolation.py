"""Confines an unexpected error to the job in which it occurred."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from functools import partial

from node.base.finished_tasks import error_of
from node.base.types import Digest
from node.engine.containment import Attempt, contain_errors


class JobTasks:
    """Runs code on behalf of jobs, and passes its unexpected errors to `on_error`."""

    def __init__(self, on_error: Callable[[Digest, BaseException], None]) -> None:
        self._on_error = on_error
        self.group: asyncio.TaskGroup | None = None
        """The engine's task group, while it runs."""

    def spawn[*Ts](self, job_id: Digest, run: Callable[[*Ts], Awaitable[None]], *args: *Ts) -> asyncio.Task[None]:
        """Run a coroutine in its own task. If it raises, the job is abandoned."""

        async def run_isolated() -> None:
            with self.isolate_errors(job_id):
                await run(*args)

        assert self.group is not None, "tasks are spawned only while `run` is active"
        task = self.group.create_task(run_isolated())
        # Otherwise a cancelled task would keep the job's data until the garbage collector runs.
        task.add_done_callback(error_of)
        return task

    def isolate_errors(self, job_id: Digest) -> AbstractContextManager[Attempt]:
        """Pass an error to `on_error` and suppress it, unless the disk has failed."""
        return contain_errors(partial(self._on_error, job_id))
