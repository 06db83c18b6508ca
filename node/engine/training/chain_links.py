"""Ordered message streams between the participants of one round of chained sums.

A relay has few slots, so a stream is not one response but a series of short ones, each resuming where the last ended.
Each end of a link has a random id, and a stream belongs to a pair of ids. A member learns a peer's id only from a
response, and ignores requests that don't name it: any member can claim to relay a request, and must not be able to
reset a stream.
"""

import asyncio
from collections import deque
from collections.abc import Iterable
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Final

from node.base.ports import BadChunk, Entropy, LinkError
from node.base.types import Digest, OrgId
from node.core.averaging.chained import Connected, Received
from node.core.transfer import ChunkSource
from node.engine.exchange import Chunks, Fetcher
from node.engine.training.requests import ChainRequest

ID_BYTES: Final = 16
RESPONSE_MS_MAX: Final = 4_000
"""A response ends before its reader would abandon it as too slow."""
RELAYED_RESPONSE_MS: Final = 100
RESPONSE_BYTES_MAX: Final = 32 << 20
"""Messages are kept until the next request acknowledges them."""
PAUSE_S_MIN: Final = 0.01
PAUSE_S_MAX: Final = 1.0
"""Between these, the pause after a response without messages is a tenth of the time since the last message."""
INBOX_MESSAGES_MAX: Final = 8


@dataclass(slots=True)
class _Link:
    own_id: bytes
    peer_id: bytes = b""
    first: int = 0
    """The index of the first message in `outbox`."""
    outbox: deque[bytes] = field(default_factory=deque)
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    def drop_before(self, index: int) -> None:
        while self.first < index and self.outbox:
            self.outbox.popleft()
            self.first += 1

    def open(self, own_id: bytes, peer_id: bytes) -> None:
        self.own_id, self.peer_id, self.first = own_id, peer_id, 0
        self.outbox.clear()
        self.notify()

    def notify(self) -> None:
        self.changed.set()
        self.changed = asyncio.Event()


@dataclass(frozen=True, slots=True)
class _Arrival:
    """A message, or without one the start of a stream."""

    peer: OrgId
    own_id: bytes
    peer_id: bytes
    message: bytes | None


class ChainLinks:
    """One member's links. It reads from them inside `async with`, and can serve what it has sent also afterwards."""

    def __init__(
        self, job: Digest, training_round: int, peers: Iterable[OrgId], fetcher: Fetcher, entropy: Entropy
    ) -> None:
        self._round = (job, training_round)
        self._fetcher = fetcher
        self._entropy = entropy
        self._links = {peer: _Link(entropy.bytes(ID_BYTES)) for peer in peers}
        self._inbox = asyncio.Queue[_Arrival](INBOX_MESSAGES_MAX)
        self._readers: dict[OrgId, asyncio.Task[None]] = {}
        self._resets = count(1)

    async def __aenter__(self) -> "ChainLinks":
        self._readers = {peer: asyncio.create_task(self._read(peer, 0)) for peer in self._links}
        return self

    async def __aexit__(self, *_: object) -> None:
        readers, self._readers = self._readers.values(), {}
        for reader in readers:
            reader.cancel()
        await asyncio.gather(*readers, return_exceptions=True)

    def send(self, peer: OrgId, message: bytes) -> None:
        """Queue a message on the current stream to `peer`."""
        self._links[peer].outbox.append(message)
        self._links[peer].notify()

    def discard(self) -> None:
        """Drop all queued messages."""
        for link in self._links.values():
            link.drop_before(link.first + len(link.outbox))

    def reset(self, peer: OrgId) -> None:
        """Replace the streams from and to `peer`, after a pause and if possible by another route."""
        self._links[peer].open(self._entropy.bytes(ID_BYTES), b"")
        if peer in self._readers:
            self._readers[peer].cancel()
            self._readers[peer] = asyncio.create_task(self._read(peer, next(self._resets)))

    async def receive(self) -> Connected | Received:
        """Wait for the next message or new stream."""
        while True:
            arrival = await self._inbox.get()
            link = self._links[arrival.peer]
            if arrival.own_id != link.own_id:
                continue
            if arrival.message is not None:
                return Received(arrival.peer, arrival.message)
            link.open(link.own_id, arrival.peer_id)
            return Connected(arrival.peer)

    async def serve(self, peer: OrgId, request: ChainRequest) -> Chunks:
        """Yield this end's id and the index of the next message, then the messages as they are sent."""
        link, loop = self._links[peer], asyncio.get_running_loop()
        until_s = loop.time() + min(request.duration_ms, RESPONSE_MS_MAX) / 1000
        index, size = 0, 0
        if (request.writer, request.reader) == (link.own_id, link.peer_id):
            if request.have > link.first + len(link.outbox):
                # A relay has forged an id, so the two ends count differently.
                self.reset(peer)
            else:
                link.drop_before(request.have)
        own_id = link.own_id
        if was_open := request.reader == link.peer_id:
            index = link.first
        yield own_id + index.to_bytes(8, "big")
        while link.own_id == own_id and size < RESPONSE_BYTES_MAX and loop.time() < until_s:
            is_open = request.reader == link.peer_id
            if (index < link.first) if is_open else was_open:
                return
            was_open = is_open
            if is_open and index < link.first + len(link.outbox):
                message = link.outbox[index - link.first]
                index, size = index + 1, size + len(message)
                yield message
                continue
            with suppress(TimeoutError):
                async with asyncio.timeout_at(until_s):
                    await link.changed.wait()

    async def _read(self, peer: OrgId, route: int) -> None:
        """Read from `peer` until cancelled. `route` is above 0 after a reset, and selects the first relay."""
        loop, own_id, peer_id, have = asyncio.get_running_loop(), self._links[peer].own_id, b"", 0
        await asyncio.sleep(PAUSE_S_MAX if route else 0)
        heard_s = loop.time()
        while True:
            asked_s, source = loop.time(), self._source(peer, route)
            duration_ms = RESPONSE_MS_MAX if source.via is None else RELAYED_RESPONSE_MS
            request = ChainRequest(*self._round, own_id, peer_id, have, duration_ms)
            try:
                async with aclosing(self._fetcher.stream(source, request)) as messages:
                    header = bytes(await anext(messages, b""))
                    if len(header) != ID_BYTES + 8:
                        raise BadChunk("the response has no header")
                    have = int.from_bytes(header[-7:], "big")
                    if header[:ID_BYTES] != peer_id:
                        peer_id = header[:ID_BYTES]
                        await self._inbox.put(_Arrival(peer, own_id, peer_id, None))
                    async for message in messages:
                        await self._inbox.put(_Arrival(peer, own_id, peer_id, bytes(message)))
                        have, heard_s = have + 1, loop.time()
            except (LinkError, BadChunk):
                route += 1
            if heard_s <= asked_s:
                # A response that was held for that long needs no further pause.
                held_s = loop.time() - asked_s if source.via is None else 0
                await asyncio.sleep(max(PAUSE_S_MIN, min((loop.time() - heard_s) / 10, PAUSE_S_MAX) - held_s))

    def _source(self, peer: OrgId, route: int) -> ChunkSource:
        """The direct link while it works, and otherwise each other source in turn."""
        sources = self._fetcher.sources([peer]) or (ChunkSource(peer),)
        return sources[0 if sources[0].via is None else route % len(sources)]
