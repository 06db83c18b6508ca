"""An in-memory network that implements the `Transport` interface without sockets or TLS. Tests can cut its links.

As with the real transport, messages between two members arrive in order, messages to an offline peer are dropped, and a
link is announced before its first message. A bulk fetch raises `PeerRefused` with the reason if the peer refuses it,
and `LinkError` if the peer disconnects.

Control traffic is the small one-way messages, such as votes. Bulk traffic is the streamed responses, such as models.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable
from dataclasses import dataclass

from node.base.ports import BulkRefused, BulkServer, LinkError, OnLink, OnMessage, PeerRefused, Transport
from node.base.types import OrgId
from node.edge.transport.limits import CHUNK_BYTES_MAX


@dataclass(frozen=True, slots=True)
class Moved:
    """Bytes sent from one member to another."""

    control: int
    bulk: int


class MemoryNetwork:
    """The links between all members. A member is up from `join` until `take_down`."""

    def __init__(self) -> None:
        self._members: dict[OrgId, MemoryTransport] = {}
        self._linked: set[frozenset[OrgId]] = set()
        self._no_control: set[frozenset[OrgId]] = set()
        self._no_bulk: set[tuple[OrgId, OrgId]] = set()
        self._cut_until: dict[frozenset[OrgId], float] = {}
        self._allowed_peers: dict[OrgId, frozenset[OrgId]] = {}
        self._moved: Counter[tuple[OrgId, OrgId, bool]] = Counter()

    def join(self, org: OrgId, on_message: OnMessage, on_link: OnLink, bulk_server: BulkServer) -> MemoryTransport:
        """Add or replace a member and bring up its links."""
        if org in self._members:
            self.take_down(org)
        transport = MemoryTransport(self, org, on_message, on_link, bulk_server)
        self._members[org] = transport
        self._update_links()
        return transport

    def take_down(self, org: OrgId) -> None:
        """Remove a member, closing its links and aborting its transfers."""
        transport = self._members.pop(org)
        transport.ended.set()
        self._update_links()

    def block(self, source: OrgId, target: OrgId, *, control: bool, bulk: bool, both_ways: bool = True) -> None:
        """Block a link. Control traffic is always blocked both ways; bulk direction is that of the chunks."""
        if control:
            self._no_control.add(frozenset((source, target)))
        if bulk:
            self._no_bulk |= {(source, target), (target, source)} if both_ways else {(source, target)}
        self._update_links()

    def unblock(self, source: OrgId, target: OrgId) -> None:
        """Unblock all traffic between two members."""
        self._no_control.discard(frozenset((source, target)))
        self._no_bulk -= {(source, target), (target, source)}
        self._update_links()

    def moved(self, source: OrgId, target: OrgId) -> Moved:
        """The bytes of control messages and bulk chunks sent from `source` to `target`."""
        return Moved(self._moved[source, target, False], self._moved[source, target, True])

    def linked(self, org: OrgId) -> frozenset[OrgId]:
        """The peers with a live link to the member."""
        return frozenset(peer for link in self._linked if org in link for peer in link if peer != org)

    def cut(self, org: OrgId, peer: OrgId, seconds: float) -> None:
        """Disconnect `org` from `peer` for `seconds`."""
        pair = frozenset((org, peer))
        loop = asyncio.get_running_loop()
        self._cut_until[pair] = loop.time() + seconds
        loop.call_later(seconds, self._update_links)
        self._update_links()

    def set_peers(self, org: OrgId, peers: Iterable[OrgId]) -> None:
        """Restrict the member's links to these peers."""
        self._allowed_peers[org] = frozenset(peers)
        self._update_links()

    def deliver(self, source: MemoryTransport, peer: OrgId, message: bytes) -> None:
        """Deliver a message in the next event loop iteration, or drop it if the link is down now or by then."""
        target = self._members.get(peer)
        if target is None or not self._is_connected(source, target):
            return
        self._moved[source.org, peer, False] += len(message)
        asyncio.get_running_loop().call_soon(self._arrive, source, target, message)

    async def serve_fetch(
        self, requester: MemoryTransport, peer: OrgId, request: bytes
    ) -> AsyncIterator[bytes | memoryview]:
        """Yield the chunks of the peer's response. Raises `LinkError`."""
        target = self._members.get(peer)
        if target is None or not self._is_connected(requester, target):
            raise LinkError(f"{peer} is not connected")
        self._check_bulk(peer, requester)
        chunks = target.bulk_server(requester.org, request)
        try:
            while (chunk := await self._next(chunks, requester, target)) is not None:
                if len(chunk) > CHUNK_BYTES_MAX:
                    raise ValueError(f"a chunk of {len(chunk)} bytes exceeds the limit of {CHUNK_BYTES_MAX}")
                self._check_bulk(peer, requester)
                self._moved[peer, requester.org, True] += len(chunk)
                # Copy, because the sender may reuse its buffer.
                yield bytes(chunk)
        except BulkRefused as refusal:
            raise PeerRefused(f"{peer} refused: {refusal}") from refusal
        finally:
            if isinstance(chunks, AsyncGenerator):
                await chunks.aclose()

    async def _next(
        self, chunks: AsyncIterator[bytes | memoryview], requester: MemoryTransport, target: MemoryTransport
    ) -> bytes | memoryview | None:
        """The next chunk, None at the end. Raises `LinkError` if either member goes down first."""
        loop = asyncio.get_running_loop()
        chunk = loop.create_task(_next_or_none(chunks))
        ends = [loop.create_task(requester.ended.wait()), loop.create_task(target.ended.wait())]
        try:
            await asyncio.wait([chunk, *ends], return_when=asyncio.FIRST_COMPLETED)
            if requester.ended.is_set() or target.ended.is_set():
                raise LinkError(f"{target.org} disconnected")
            return chunk.result()
        finally:
            for task in (chunk, *ends):
                task.cancel()
            await asyncio.gather(chunk, *ends, return_exceptions=True)

    def _check_bulk(self, source: OrgId, requester: MemoryTransport) -> None:
        if (source, requester.org) in self._no_bulk:
            raise LinkError(f"{source} is unreachable for bulk transfers: the link is cut")

    def _is_connected(self, source: MemoryTransport, target: MemoryTransport) -> bool:
        both_run = self._members.get(source.org) is source and self._members.get(target.org) is target
        return both_run and frozenset((source.org, target.org)) in self._linked

    def _arrive(self, source: MemoryTransport, target: MemoryTransport, message: bytes) -> None:
        if self._is_connected(source, target):
            target.on_message(source.org, message)

    def _update_links(self) -> None:
        """Recompute the links, and notify both ends of each change in the next event loop iteration."""
        orgs, now = sorted(self._members), asyncio.get_running_loop().time()
        cut = {pair for pair, until in self._cut_until.items() if until > now}
        pairs = {frozenset((a, b)) for a in orgs for b in orgs if a < b and self._may_link(a, b)}
        wanted = pairs - self._no_control - cut
        self._announce(self._linked - wanted, False)
        self._announce(wanted - self._linked, True)
        self._linked = wanted

    def _may_link(self, a: OrgId, b: OrgId) -> bool:
        """Whether each member accepts the other. One that never called `set_peers` accepts all peers."""
        return all(peer in self._allowed_peers.get(org, {peer}) for org, peer in ((a, b), (b, a)))

    def _announce(self, links: Iterable[frozenset[OrgId]], up: bool) -> None:
        loop = asyncio.get_running_loop()
        for org, peer in sorted((org, peer) for link in links for org in link for peer in link if org != peer):
            if org in self._members:
                loop.call_soon(self._members[org].on_link, peer, up)


class MemoryTransport:
    """One member's endpoint; implements the `Transport` interface."""

    def __init__(
        self, network: MemoryNetwork, org: OrgId, on_message: OnMessage, on_link: OnLink, bulk_server: BulkServer
    ) -> None:
        self.org = org
        self.on_message = on_message
        self.on_link = on_link
        self.bulk_server = bulk_server
        self.ended = asyncio.Event()
        self._network = network

    def send(self, peer: OrgId, message: bytes) -> None:
        """Queue one message; dropped when there is no link."""
        self._network.deliver(self, peer, message)

    def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes | memoryview]:
        """Send a bulk request and yield the response's chunks. Raises `LinkError`."""
        return self._network.serve_fetch(self, peer, request)

    def connected(self) -> frozenset[OrgId]:
        """The peers with a live link."""
        return self._network.linked(self.org)

    def cut(self, peer: OrgId, seconds: float, reason: str) -> None:
        """Disconnect the peer for `seconds`."""
        self._network.cut(self.org, peer, seconds)


class ShapedTransport:
    """Wraps a transport and blocks some of its traffic; implements the `Transport` interface.

    Blocked messages are dropped, and blocked fetches raise `LinkError`.
    """

    def __init__(self, inner: Transport, refuses: Callable[[OrgId, bool], bool]) -> None:
        """`refuses(peer, bulk)` returns whether that traffic to the peer is currently blocked."""
        self._inner = inner
        self._refuses = refuses

    def send(self, peer: OrgId, message: bytes) -> None:
        """Send a message unless it is blocked."""
        if not self._refuses(peer, False):
            self._inner.send(peer, message)

    async def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes | memoryview]:
        """Fetch unless blocked, checking again at each chunk. Raises `LinkError`."""
        if self._refuses(peer, True):
            raise LinkError(f"{peer} is unreachable for bulk transfers: the link is cut")
        chunks = self._inner.fetch(peer, request)
        try:
            async for chunk in chunks:
                if self._refuses(peer, True):
                    raise LinkError(f"{peer} is unreachable for bulk transfers: the link was cut")
                yield chunk
        finally:
            if isinstance(chunks, AsyncGenerator):
                await chunks.aclose()

    def connected(self) -> frozenset[OrgId]:
        """The peers with a live link."""
        return self._inner.connected()

    def cut(self, peer: OrgId, seconds: float, reason: str) -> None:
        """Disconnect the peer for `seconds`."""
        self._inner.cut(peer, seconds, reason)


async def _next_or_none(chunks: AsyncIterator[bytes | memoryview]) -> bytes | memoryview | None:
    return await anext(chunks, None)
