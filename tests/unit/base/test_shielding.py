"""Work that outlives its cancelled caller."""

import asyncio
import threading

import pytest

from node.base.shielding import shielded
from node.base.threads import run_in_thread


@pytest.fixture
async def logged():
    contexts = []
    asyncio.get_running_loop().set_exception_handler(lambda _loop, context: contexts.append(context))
    return contexts


async def cancel(waiting):
    caller = asyncio.create_task(waiting)
    await asyncio.sleep(0)
    caller.cancel()
    with pytest.raises(asyncio.CancelledError):
        await caller


async def test_error_that_is_handled_after_a_cancellation_is_not_logged(logged):
    work = asyncio.get_running_loop().create_future()

    await cancel(shielded(work))
    work.set_exception(OSError("cancelled on request"))
    await asyncio.wait([work])

    with pytest.raises(OSError, match="on request"):
        await shielded(work)
    assert logged == []


async def test_error_of_an_abandoned_thread_is_not_logged(logged):
    may_fail = threading.Event()
    earlier = set(threading.enumerate())

    def fail():
        may_fail.wait()
        raise OSError("too late")

    await cancel(run_in_thread(fail))
    (thread,) = set(threading.enumerate()) - earlier
    may_fail.set()
    thread.join()
    # One turn of the loop delivers the error, and the next runs the future's callbacks.
    for _ in range(2):
        await asyncio.sleep(0)

    assert logged == []
