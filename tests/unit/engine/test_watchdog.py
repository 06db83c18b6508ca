"""The watchdog, with blocked threads and ticks that the tests make."""

import asyncio
import sys
import threading
import time
from functools import partial

import pytest
from structlog.testing import capture_logs

from node.base.threads import WATCH, WatchedExecutor, run_in_thread
from node.engine.watchdog import CALL_S_MAX, ENGINE, WRITE_S_MAX, Watchdog

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs the CPU time of another thread")


def tick(watchdog, seconds):
    for _ in range(seconds):
        watchdog.tick()


def test_write_is_a_stall_from_its_limit_until_it_ends():
    watchdog = Watchdog()

    with capture_logs() as logs:
        with watchdog.writing():
            tick(watchdog, WRITE_S_MAX - 1)
            assert watchdog.stalls() == {}
            tick(watchdog, 3)
            assert watchdog.stalls() == {ENGINE: WRITE_S_MAX + 2}
        assert watchdog.stalls() == {}
        watchdog.tick()

    assert [entry["event"] for entry in logs] == ["no progress", "progress has resumed"]


def test_slow_writes_do_not_add_up():
    watchdog = Watchdog()

    for _ in range(3):
        with watchdog.writing():
            tick(watchdog, WRITE_S_MAX - 1)
            assert watchdog.stalls() == {}


@linux_only
def test_call_that_uses_cpu_time_never_stalls():
    watchdog = Watchdog()

    with watchdog.calling("Busy"):
        for _ in range(3):
            # Some kernels count CPU time in steps of 10 ms.
            used_s = time.thread_time()
            while time.thread_time() == used_s:
                pass
            tick(watchdog, CALL_S_MAX)
            assert watchdog.stalls() == {}


@linux_only
@pytest.mark.parametrize("run", [asyncio.to_thread, run_in_thread])
async def test_blocked_call_is_a_stall_of_its_capability_only(run):
    asyncio.get_running_loop().set_default_executor(WatchedExecutor())
    watchdog, disk = Watchdog(), threading.Event()

    async def capability():
        WATCH.set(partial(watchdog.calling, "Blocked"))
        await run(disk.wait)

    calls = asyncio.gather(capability(), run(disk.wait))
    try:
        while not watchdog.stalls():
            await asyncio.sleep(0)
            tick(watchdog, CALL_S_MAX)
        assert list(watchdog.stalls()) == ["Blocked"]
    finally:
        disk.set()
        await calls

    assert watchdog.stalls() == {}
