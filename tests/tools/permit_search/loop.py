"""Virtual time for whole members. It stands still while a worker process or another thread is running."""

import asyncio
import os
import selectors
import threading
import time
from contextlib import suppress
from pathlib import Path

from node.base.types import Instant
from tests.tools.virtual_time import InlineExecutor

WORKER_POLL_S = 0.02


class MemberLoop(asyncio.SelectorEventLoop):
    """Also implements `Clock`, with a wall time that begins at the machine's and is shifted by `ahead_ms`."""

    def __init__(self):
        self.ahead_ms = 0
        self._started_ms = time.time_ns() // 1_000_000
        self._jumping = _Jumping()
        super().__init__(self._jumping)
        self.set_default_executor(InlineExecutor(1))

    def time(self):
        return self._jumping.now_s

    def now(self):
        elapsed_ms = round(1_000 * self.time())
        return Instant(elapsed_ms, self._started_ms + elapsed_ms + self.ahead_ms)

    def run_in_executor(self, executor, func, *args):
        return super().run_in_executor(None, func, *args)

    async def subprocess_exec(self, *arguments, **options):
        transport, protocol = await super().subprocess_exec(*arguments, **options)
        self._jumping.workers.append(transport)
        return transport, protocol


class _Jumping(selectors.DefaultSelector):
    def __init__(self):
        super().__init__()
        self.now_s = 0.0
        self.workers = []

    def select(self, timeout=None):
        if not timeout:
            return super().select(timeout)
        workers = [worker.get_pid() for worker in self.workers if worker.get_returncode() is None]
        if any(map(_is_running, [*workers, os.getpid()])):
            return super().select(WORKER_POLL_S)
        ready = super().select(0)
        if not ready:
            self.now_s += timeout
        return ready


def _is_running(pid):
    """Whether a thread of the process, other than the caller, needs a CPU or the disk."""
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            if int(thread.name) != threading.get_native_id():
                state = (thread / "stat").read_bytes().rpartition(b") ")[2]
                if state.startswith((b"R", b"D")):
                    return True
    return False
