"""The parent's end of a child's stdin or stdout: a socket that moves bytes straight from or into the caller's buffer.

The streams of asyncio would copy a model several times, and wait for the pages of a mapped file on the event loop.
"""

import asyncio
import select
import socket
import threading
import time
from collections import deque
from contextlib import suppress
from typing import Final

from node.base.buffers.views import Buffer

SOCKET_BYTES: Final = 1 << 20
THREAD_BYTES_MIN: Final = 1 << 20
THREAD_S: Final = 0.1
"""A thread is given back after this long, so that a slow child cannot keep it."""


class Pipe:
    """Carries bytes in one direction, for one task at a time."""

    def __init__(self, *, to_child: bool) -> None:
        """Close `child_end` once the child has it. Raises `OSError`."""
        self._socket, self.child_end = socket.socketpair()
        self._socket.setblocking(False)
        for end in (self._socket, self.child_end):
            with suppress(OSError):
                end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BYTES)
        self._descriptor = self._socket.fileno()
        self._to_child = to_child
        self._pending = deque[memoryview]()
        self._lock = threading.Lock()
        """Guards the socket and `_pending`, because a thread outlives a cancelled transfer."""
        self._ready: asyncio.Future[None] | None = None

    async def transfer(self, *buffers: Buffer) -> None:
        """Send these buffers, or fill them completely. Raises `OSError`.

        After a cancellation, the next call first transfers the rest, so that no frame is cut short.
        """
        self._pending.extend(memoryview(buffer) for buffer in buffers if len(buffer))
        is_large = sum(map(len, buffers)) >= THREAD_BYTES_MIN
        while self._pending:
            has_moved = await asyncio.to_thread(self._move_for_a_while) if is_large else self._move()
            if not has_moved:
                await self._wait()

    def close(self) -> None:
        """End the stream. A transfer that is under way fails."""
        self._wake()
        with self._lock, self._socket, suppress(OSError):
            # A fork of this process may still have the descriptor.
            self._socket.shutdown(socket.SHUT_RDWR)

    def _move(self) -> bool:
        """Make one system call. False if the child is not ready."""
        with self._lock:
            if not self._pending:
                return True
            view = self._pending[0]
            try:
                count = self._socket.send(view[:SOCKET_BYTES]) if self._to_child else self._socket.recv_into(view)
            except BlockingIOError:
                return False
            if not count:
                raise BrokenPipeError("the stream has ended")
            if count < len(view):
                self._pending[0] = view[count:]
            else:
                self._pending.popleft()
            return True

    def _move_for_a_while(self) -> bool:
        poller = select.poll()
        poller.register(self._descriptor, select.POLLOUT if self._to_child else select.POLLIN)
        deadline_s = time.monotonic() + THREAD_S
        while self._pending and time.monotonic() < deadline_s:
            if not self._move() and not poller.poll(1000 * THREAD_S):
                return False
        return True

    async def _wait(self) -> None:
        if self._socket.fileno() < 0:
            raise BrokenPipeError("the stream was closed")
        loop = asyncio.get_running_loop()
        watch = loop.add_writer if self._to_child else loop.add_reader
        watch(self._descriptor, self._wake)
        self._ready = loop.create_future()
        try:
            await self._ready
        finally:
            self._wake()

    def _wake(self) -> None:
        ready, self._ready = self._ready, None
        if ready is None:
            return
        loop = ready.get_loop()
        unwatch = loop.remove_writer if self._to_child else loop.remove_reader
        unwatch(self._descriptor)
        if not ready.done():
            ready.set_result(None)
