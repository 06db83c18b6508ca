"""Runs the client's coroutines for callers that block, on an event loop in a background thread.

The caller's own thread may already run a loop, as in Jupyter. All connections share this one, because gRPC wakes every
loop that it knows for each reply.
"""

import asyncio
import atexit
import os
import threading
import weakref
from collections.abc import Awaitable, Callable
from concurrent.futures import CancelledError, Future, wait
from contextlib import suppress
from contextvars import ContextVar, copy_context
from functools import cache, partial
from queue import Empty, SimpleQueue
from typing import Any

from node.api.member import Member

CLEANUP_S = 5.0
"""How long an interrupted call may take to clean up, and the connections to close at exit."""
WAKE_UP_S = 0.2
"""On Windows, Ctrl-C does not interrupt a thread that waits for a lock, so the caller wakes up this often."""

_current_call: ContextVar[weakref.ref[_Call[Any]] | None] = ContextVar("call", default=None)
"""Weak, because gRPC keeps the context of the first call forever, and a call holds its result or traceback."""
_in_callback = ContextVar("in_callback", default=False)
_creating = threading.Lock()


class BackgroundLoop:
    """An event loop that runs until the process ends. Any thread may use it."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._members = weakref.WeakSet[Member]()
        self._loop = asyncio.new_event_loop()
        self._loop.set_exception_handler(_log_unexpected)
        threading.Thread(target=self._loop.run_forever, name="lepton-client", daemon=True).start()
        atexit.register(self._close_members)

    def run[T](self, start: Callable[[], Awaitable[T]]) -> T:
        """Await `start()` on the loop, and return its result or raise its error. Ctrl-C cancels it."""
        if os.getpid() != self._pid:
            raise RuntimeError('a forked process cannot use the client; start it with the method "spawn"')
        if _in_callback.get():
            raise RuntimeError("a callback cannot call the client, which waits for it; make the call before or after")
        return _Call[T](self._loop).run(start)

    def close_at_exit(self, member: Member) -> None:
        """Close the member's connection when Python exits, if it still exists."""
        self._members.add(member)

    def _close_members(self) -> None:
        if os.getpid() == self._pid:
            wait([asyncio.run_coroutine_threadsafe(member.close(), self._loop) for member in self._members], CLEANUP_S)


def shared_loop() -> BackgroundLoop:
    """The process's loop, which starts on first use."""
    with _creating:
        return _create_loop()


_create_loop = cache(BackgroundLoop)


def in_calling_thread[**P, T](callback: Callable[P, T]) -> Callable[P, T]:
    """Make a callback run in the thread that waits for the call: there, Ctrl-C reaches a prompt, and output reaches
    the notebook's current cell."""

    def forward(*arguments: P.args, **options: P.kwargs) -> T:
        reference, bound = _current_call.get(), partial(callback, *arguments, **options)
        if reference is None:
            return bound()
        if (call := reference()) is None:
            raise asyncio.CancelledError
        result: T = call.ask_caller(bound)
        return result

    return forward


class _Call[T]:
    """One coroutine on the loop, and the thread that waits for it and runs its callbacks."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._task: asyncio.Task[None] | None = None
        self._result = Future[T]()
        self._has_left = Future[None]()
        """Done once the caller runs no more callbacks."""
        self._callbacks = SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None]()
        self._result.add_done_callback(lambda _result: self._callbacks.put(None))

    def run(self, start: Callable[[], Awaitable[T]]) -> T:
        try:
            self._loop.call_soon_threadsafe(self._start, start)
            while (callback := self._next_callback()) is not None:
                copy_context().run(_run_callback, *callback)
        except BaseException:
            self._has_left.set_result(None)
            self._loop.call_soon_threadsafe(lambda: self._task and self._task.cancel())
            wait([self._result], CLEANUP_S)
            raise
        self._has_left.set_result(None)
        return self._result.result()

    def ask_caller(self, callback: Callable[[], Any]) -> Any:
        """Have the waiting thread run the callback. If it has left, nothing is confirmed and the work stops."""
        reply = Future[Any]()
        self._callbacks.put((callback, reply))
        wait([reply, self._has_left], return_when="FIRST_COMPLETED")
        if not reply.done():
            raise asyncio.CancelledError
        return reply.result()

    def _next_callback(self) -> tuple[Callable[[], Any], Future[Any]] | None:
        while True:
            with suppress(Empty):
                return self._callbacks.get(timeout=WAKE_UP_S)

    def _start(self, start: Callable[[], Awaitable[T]]) -> None:
        _current_call.set(weakref.ref(self))
        self._task = self._loop.create_task(self._perform(start))
        self._task.add_done_callback(self._on_done)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        # Only a task that is cancelled before its first step ends without a result.
        if not self._result.done():
            self._result.set_exception(CancelledError())

    async def _perform(self, start: Callable[[], Awaitable[T]]) -> None:
        try:
            self._result.set_result(await start())
        except BaseException as error:
            # `SystemExit` would end the loop if the task raised it.
            self._result.set_exception(error)


def _run_callback(callback: Callable[[], Any], reply: Future[Any]) -> None:
    _in_callback.set(True)
    try:
        reply.set_result(callback())
    except Exception as error:
        reply.set_exception(error)


def _log_unexpected(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    # Expected: another loop took gRPC's wake-up byte, or the thread of an interrupted call stopped in a callback.
    if not isinstance(context.get("exception"), BlockingIOError | asyncio.CancelledError):
        loop.default_exception_handler(context)
