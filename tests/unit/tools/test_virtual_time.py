"""The event loop whose clock jumps to the next timer."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

from tests.tools.virtual_time import VirtualLoop


def test_closing_waits_for_the_executor_beyond_the_runners_timeout():
    loop = VirtualLoop()
    released = threading.Event()

    async def start_work():
        loop.set_default_executor(ThreadPoolExecutor(1))
        loop.run_in_executor(None, released.wait)
        loop.call_later(1000, released.set)

    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        runner.run(start_work())

    assert released.is_set()
    assert loop.time() == 1000
