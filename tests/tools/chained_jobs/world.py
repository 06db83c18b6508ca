"""Whole members on links with random delays."""

import asyncio
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import aclosing

from node.base.types import Instant
from node.testing.cluster import Cluster
from node.testing.network import MemoryNetwork
from tests.tools.virtual_time import VirtualLoop

POLL_S = 0.1


class WorldLoop(VirtualLoop):
    """Its wall time begins at the machine's, like a cluster's genesis."""

    def __init__(self) -> None:
        super().__init__()
        self._started_ms = time.time_ns() // 1_000_000

    def now(self) -> Instant:
        elapsed_ms = super().now().mono_ms
        return Instant(elapsed_ms, self._started_ms + elapsed_ms)


class World(Cluster):
    """Needs a `WorldLoop`, and `inline_workers`."""

    def __init__(self, orgs: list[str], delay_s: Callable[[], float]) -> None:
        super().__init__(orgs, network="memory")
        self.clock = asyncio.get_running_loop()
        self.memory = _SlowNetwork(delay_s)

    async def until(self, holds, timeout_s=120):
        """Like the base's, with fewer polls."""
        async with asyncio.timeout(timeout_s):
            while not holds():
                for member in self.running:
                    if member.work.done():
                        await member.work
                await asyncio.sleep(POLL_S)


class _SlowNetwork(MemoryNetwork):
    def __init__(self, delay_s: Callable[[], float]) -> None:
        super().__init__()
        self._delay_s = delay_s
        self._last_arrival_s = defaultdict(float)
        self._blocked = {}

    def set_blocked(self, org: str, peer: str, *, control: bool, bulk: bool) -> None:
        """Does nothing unless the link's state changes, because unblocking it would announce it again."""
        if self._blocked.get((org, peer), (False, False)) != (control, bulk):
            self._blocked[org, peer] = control, bulk
            self.unblock(org, peer)
            self.block(org, peer, control=control, bulk=bulk)

    def deliver(self, source, peer, message):
        loop = asyncio.get_running_loop()
        link = source.org, peer
        # A link keeps its messages in order.
        self._last_arrival_s[link] = max(loop.time() + self._delay_s(), self._last_arrival_s[link] + 1e-6)
        loop.call_at(self._last_arrival_s[link], super().deliver, source, peer, message)

    async def serve_fetch(self, requester, peer, request):
        await asyncio.sleep(self._delay_s())
        async with aclosing(super().serve_fetch(requester, peer, request)) as chunks:
            async for chunk in chunks:
                await asyncio.sleep(self._delay_s())
                yield chunk
