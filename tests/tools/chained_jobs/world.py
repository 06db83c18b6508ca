"""Whole members on links with random delays, whose workers run in this process."""

import asyncio
import json
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import aclosing, contextmanager
from unittest.mock import patch

from aiosqlite import Connection

from node.analytics.worker.client import WorkerClient
from node.analytics.worker.process import Worker
from node.base.types import Instant
from node.testing.cluster import Cluster
from node.testing.network import MemoryNetwork
from tests.tools.tree_jobs import InlineLearner
from tests.tools.virtual_time import VirtualLoop

POLL_S = 0.1


class WorldLoop(VirtualLoop):
    """Its wall time begins at the machine's, like a cluster's genesis. It runs the work of every executor inline."""

    def __init__(self) -> None:
        super().__init__()
        self._started_ms = time.time_ns() // 1_000_000

    def now(self) -> Instant:
        elapsed_ms = super().now().mono_ms
        return Instant(elapsed_ms, self._started_ms + elapsed_ms)

    def run_in_executor(self, executor, func, *args):
        return super().run_in_executor(None, func, *args)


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


class _InlineClient(WorkerClient):
    def __init__(self, memory_mb):
        super().__init__(memory_mb)
        self._worker = Worker()

    async def request(self, request, parts, reply):
        answer, answer_parts = self._worker.handle(json.loads(request.model_dump_json()), parts)
        return answer, list(answer_parts)


def _timeless(method):
    async def call(*arguments, **options):
        with asyncio.get_running_loop().standing_still():
            return await method(*arguments, **options)

    return call


@contextmanager
def inline_workers() -> Iterator[None]:
    """A member that restarts gets new workers, without their caches. The clock waits for SQLite's thread."""
    with (
        patch("node.app.daemon.studies.data.WorkerClient", _InlineClient),
        patch("node.app.daemon.assembly.learner_of", lambda folder, settings, *_: InlineLearner(settings.org)),
        patch.object(Connection, "_connect", _timeless(Connection._connect)),
        patch.object(Connection, "_execute", _timeless(Connection._execute)),
        patch.object(Connection, "close", _timeless(Connection.close)),
    ):
        yield
