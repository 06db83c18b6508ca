"""Runs blocking work that must not delay the end of the process."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext
from contextvars import ContextVar, copy_context
from functools import partial

from node.base.shielding import shielded

Watch = Callable[[], AbstractContextManager[None]]

WATCH: ContextVar[Watch] = ContextVar("watch", default=nullcontext)
"""Is entered on the thread, around the work that this task gives to `run_in_thread` or a `WatchedExecutor`."""


class WatchedExecutor(ThreadPoolExecutor):
    """As a loop's default executor, this applies `WATCH` to `asyncio.to_thread`."""

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        return super().submit(_watched, WATCH.get(), partial(fn, *args, **kwargs))


async def run_in_thread[T](work: Callable[[], T]) -> T:
    """Run blocking work in a daemon thread of its own, with the caller's context variables.

    Unlike with `asyncio.to_thread`, an interrupted program exits without waiting for the work to finish.
    """
    return await shielded(as_awaitable(start_thread(partial(_watched, WATCH.get(), work))))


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


def _watched[T](watch: Watch, work: Callable[[], T]) -> T:
    with watch():
        return work()
