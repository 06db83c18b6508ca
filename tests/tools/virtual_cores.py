"""Runs whole members in one process as if each had a machine of its own.

::

    async def scenario(cluster): ...
    run_on_virtual_cores(20, scenario)

Time is virtual. A callback occupies its member's core for the CPU time that it took, and links have a fixed delay, so
time-outs act as they would on separate machines. Threads and worker processes run on their member's core. The members
share the process's caches, and nothing is synced to disk.
"""

import asyncio
import heapq
import itertools
import os
import time
from collections import Counter, defaultdict, deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, aclosing
from contextvars import Context, ContextVar, copy_context
from dataclasses import dataclass, field
from typing import Any
from unittest.mock import patch

from node.base.ports import BulkRefused, LinkError, PeerRefused
from node.base.types import Instant, OrgId
from node.testing.cluster import Cluster, ClusterMember
from node.testing.network import MemoryNetwork, MemoryTransport
from tests.tools.inline_workers import inline_workers

DELAY_S = 0.01
_OWNER: ContextVar[str | None] = ContextVar("owner", default=None)


@dataclass
class _Core:
    waiting: deque[asyncio.Handle] = field(default_factory=deque)
    free_at: float = 0.0


class CoreLoop(asyncio.BaseEventLoop):
    """An event loop with a queue of callbacks for each member. It has no sockets. It also implements `Clock`."""

    def __init__(self, speed: float) -> None:
        super().__init__()
        self.cpu_s = 0.0
        """The CPU time of all members' callbacks."""
        self._speed = speed
        self._now = 0.0
        self._epoch_ms = time.time_ns() // 1_000_000
        self._cores: dict[str | None, _Core] = defaultdict(_Core)
        self._events: list[tuple[float, int, asyncio.Handle | _Core]] = []
        self._order = itertools.count()
        self._began: float | None = None

    def time(self) -> float:
        """Virtual seconds. They advance during a callback, too."""
        return self._now if self._began is None else self._now + (time.thread_time() - self._began) / self._speed

    def now(self) -> Instant:
        elapsed_ms = round(1_000 * self.time())
        return Instant(elapsed_ms, self._epoch_ms + elapsed_ms)

    def call_at(self, when, callback, *args, context=None):
        handle = asyncio.TimerHandle(when, callback, args, self, context)
        self._schedule(when, handle)
        return handle

    async def shutdown_default_executor(self, timeout=None) -> None:
        """It has no threads."""

    def _schedule(self, when: float, event: asyncio.Handle | _Core) -> None:
        heapq.heappush(self._events, (max(when, self._now), next(self._order), event))

    def _write_to_self(self) -> None:
        """There is no other thread that could need to wake the loop."""

    def _run_once(self) -> None:
        while self._ready:
            self._enqueue(self._ready.popleft())
        when, _, event = heapq.heappop(self._events)
        if isinstance(event, _Core):
            self._now = when
            self._run_next(event)
        elif not event.cancelled():
            self._now = when
            self._enqueue(event)

    def _enqueue(self, handle: asyncio.Handle) -> None:
        core = self._cores[handle._context.get(_OWNER)]
        if not core.waiting:
            self._schedule(core.free_at, core)
        core.waiting.append(handle)

    def _run_next(self, core: _Core) -> None:
        handle = core.waiting.popleft()
        if core is not self._cores[None]:
            self._began = time.thread_time()
        if not handle.cancelled():
            handle._run()
        core.free_at = self.time()
        if self._began is not None:
            self.cpu_s += time.thread_time() - self._began
        self._began = None
        if core.waiting:
            self._schedule(core.free_at, core)


def _context_of(org: str) -> Context:
    context = copy_context()
    context.run(_OWNER.set, org)
    return context


def on_core(org: str, work: Any) -> asyncio.Task:
    """Run a coroutine, and all that it starts, on a member's core."""
    return asyncio.create_task(work, context=_context_of(org))


class DelayedNetwork(MemoryNetwork):
    """Delays and counts frames. A message is one frame; a fetch is its request, its chunks and its end."""

    def __init__(self, counts: Counter[str]) -> None:
        super().__init__()
        self._counts = counts

    def deliver(self, source: MemoryTransport, peer: OrgId, message: bytes) -> None:
        target = self._members.get(peer)
        if target is not None and self._is_connected(source, target):
            self._send(peer, len(message), self._arrive, source, target, message)

    async def serve_fetch(self, requester: MemoryTransport, peer: OrgId, request: bytes) -> AsyncIterator[bytes]:
        target = self._members.get(peer)
        if target is None or not self._is_connected(requester, target):
            raise LinkError(f"{peer} is not connected")
        arrived: asyncio.Queue[bytes | Exception | None] = asyncio.Queue()
        serving = on_core(peer, self._serve(requester.org, target, request, arrived))
        target.serving.add(serving)
        serving.add_done_callback(target.serving.discard)
        self._count(len(request))
        try:
            while isinstance(frame := await arrived.get(), bytes):
                yield frame
        finally:
            serving.cancel()
        if frame is not None:
            raise frame

    def join(self, org, *callbacks) -> MemoryTransport:
        transport = super().join(org, *callbacks)
        transport.serving = set()
        return transport

    def take_down(self, org: OrgId) -> None:
        for serving in self._members[org].serving:
            serving.cancel()
        super().take_down(org)

    async def _serve(self, requester: OrgId, target: MemoryTransport, request: bytes, arrived: asyncio.Queue) -> None:
        end: Exception | None = LinkError(f"{target.org} disconnected")
        try:
            await asyncio.sleep(DELAY_S)
            async with aclosing(target.bulk_server(requester, request)) as chunks:
                async for chunk in chunks:
                    self._send(requester, len(chunk), arrived.put_nowait, bytes(chunk))
            end = None
        except BulkRefused as refusal:
            end = PeerRefused(f"{target.org} refused: {refusal}")
        finally:
            self._send(requester, 0, arrived.put_nowait, end)

    def _send(self, receiver: OrgId, size: int, action: Callable[..., None], *arguments: Any) -> None:
        self._count(size)
        asyncio.get_running_loop().call_later(DELAY_S, action, *arguments, context=_context_of(receiver))

    def _count(self, size: int) -> None:
        self._counts.update(frames=1, bytes=size)

    def _announce(self, links, up: bool) -> None:
        for org, peer in sorted((org, peer) for link in links for org in link for peer in link if org != peer):
            if org in self._members:
                asyncio.get_running_loop().call_soon(self._members[org].on_link, peer, up, context=_context_of(org))


class CoreCluster(Cluster):
    """The members m1, m2, ..., each on a virtual core."""

    def __init__(self, members: int, counts: Counter[str]) -> None:
        super().__init__(members, network="memory")
        self.counts = counts
        """The `frames`, `bytes` and `syncs` of all members. SQLite's own syncs are not included."""
        self.memory = DelayedNetwork(counts)
        self.clock = asyncio.get_running_loop()

    async def _start(self, member: ClusterMember) -> None:
        await on_core(member.org, super()._start(member))


def run_on_virtual_cores[T](members: int, scenario: Callable[[CoreCluster], Awaitable[T]], speed: float = 1.0) -> T:
    """Run a scenario on a new network. Cores are `speed` times as fast as this one; with `math.inf`, work is free."""
    counts = Counter[str]()

    async def main() -> T:
        async with CoreCluster(members, counts) as cluster:
            return await scenario(cluster)

    with ExitStack() as stack:
        stack.enter_context(inline_workers())
        for name in ("fsync", "fdatasync"):
            stack.enter_context(patch.object(os, name, lambda _file: counts.update(syncs=1), create=True))
        return stack.enter_context(asyncio.Runner(loop_factory=lambda: CoreLoop(speed))).run(main())
