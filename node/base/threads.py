"""Runs blocking work that must not delay the end of the process."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context


async def run_in_thread[T](work: Callable[[], T]) -> T:
    """Run blocking work in a daemon thread of its own, with the caller's context variables.

    Unlike with `asyncio.to_thread`, an interrupted program exits without waiting for the work to finish.
    """
    return await asyncio.shield(as_awaitable(start_thread(work)))


def start_thread[T](work: Callable[[], T]) -> Future[T]:
    """Like `run_in_thread`, without waiting."""
    done = Future[T]()

    def run() -> None:
        try:
            done.set_result(work())
        except BaseException as error:
            done.set_exception(error)

    threading.Thread(target=copy_context().run, args=(run,), daemon=True).start()
    return done


def as_awaitable[T](done: Future[T]) -> asyncio.Future[T]:
    """The outcome of a thread, on the running loop."""
    result = asyncio.wrap_future(done)
    # If the caller is cancelled, nobody awaits the work's error, and asyncio would print its traceback.
    result.add_done_callback(lambda finished: finished.cancelled() or finished.exception())
    return result
