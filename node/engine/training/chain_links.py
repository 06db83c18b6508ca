"""Ordered message streams between the participants of one round of chained sums.

A relay has few slots, so a stream is not one response but a series of short ones, each resuming where the last ended.
Each end of a link has a random id, and a stream belongs to a pair of ids. A member learns a peer's id only from a
response, and ignores requests that don't name it: any member can claim to relay a request, and must not be able to
reset a stream.

A real relay sees both ids, so it can forge acknowledgements and responses. Each response therefore begins with a hash
of the messages before it, and a reader that got other ones resets the link.
"""

import asyncio
from collections import deque
from collections.abc import Iterable
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Final

from node.base.crypto import digest
from node.base.ports import BadChunk, Entropy, LinkError
from node.base.types import Digest, OrgId
from node.core.averaging.chained import Connected, Received
from node.core.averaging.chained.messages import PIECE_BYTES
from node.core.transfer import ChunkSource
from node.engine.exchange import Chunks, Fetcher
from node.engine.training.requests import ChainRequest

ID_BYTES: Final = 16
NO_MESSAGES: Final = bytes(32)
HASHED_BYTES: Final = 256
"""Enough to tell messages apart. Their signatures protect the rest."""
RESPONSE_MS_MAX: Final = 4_000
"""A response ends before its reader would abandon it as too slow."""
RELAYED_RESPONSE_MS: Final = 100
RESPONSE_BYTES_MAX: Final = 32 << 20
"""Messages are kept until the next request acknowledges them."""
UNREAD_RANGES_MAX: Final = 4
"""Beyond one response. An honest peer lags by at most two in one attempt."""
RELAY_SILENCE_S: Final = 2.0
"""After this long without a message, each request takes another relay."""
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
    dropped: bytes = NO_MESSAGES
    """The hash of the messages before it."""
    outbox: deque[bytes] = field(default_factory=deque)
    outbox_bytes: int = 0
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    def drop_before(self, index: int) -> None:
        while self.first < index and self.outbox:
            message = self.outbox.popleft()
            self.first, self.dropped = self.first + 1, _hash_after(self.dropped, message)
            self.outbox_bytes -= len(message)

    def open(self, own_id: bytes, peer_id: bytes) -> None:
        self.own_id, self.peer_id = own_id, peer_id
        self.first, self.dropped, self.outbox_bytes = 0, NO_MESSAGES, 0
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
        self,
        job: Digest,
        training_round: int,
        peers: Iterable[OrgId],
        range_bytes: int,
        fetcher: Fetcher,
        entropy: Entropy,
    ) -> None:
        """`range_bytes` is the size of the largest part or total."""
        self._outbox_bytes_max = RESPONSE_BYTES_MAX + UNREAD_RANGES_MAX * max(range_bytes, PIECE_BYTES)
        self._round = (job, training_round)
        self._fetcher = fetcher
        self._entropy = entropy
        self._links = {peer: _Link(entropy.bytes(ID_BYTES)) for peer in peers}
        self._inbox = asyncio.Queue[_Arrival](INBOX_MESSAGES_MAX)
        self._readers: dict[OrgId, asyncio.Task[None]] = {}
        self._resets = count(1)

    async def __aenter__(self) -> ChainLinks:
        self._readers = {peer: asyncio.create_task(self._read(peer, 0)) for peer in self._links}
        return self

    async def __aexit__(self, *_: object) -> None:
        readers, self._readers = self._readers.values(), {}
        for reader in readers:
            reader.cancel()
        await asyncio.gather(*readers, return_exceptions=True)

    def send(self, peer: OrgId, message: bytes) -> None:
        """Queue a message on the current stream to `peer`. The link is reset if too much is unacknowledged."""
        link = self._links[peer]
        link.outbox.append(message)
        link.outbox_bytes += len(message)
        link.notify()
        if link.outbox_bytes > self._outbox_bytes_max:
            self.reset(peer)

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
        """Yield this end's id and the hash of the acknowledged messages, then the others as they are sent."""
        link, loop = self._links[peer], asyncio.get_running_loop()
        index, dropped, size = 0, NO_MESSAGES, 0
        if (request.writer, request.reader) == (link.own_id, link.peer_id):
            if request.have > link.first + len(link.outbox):
                # A relay has forged an id, so the two ends count differently.
                self.reset(peer)
            else:
                link.drop_before(request.have)
        own_id = link.own_id
        if was_open := request.reader == link.peer_id:
            index, dropped = link.first, link.dropped
        yield own_id + dropped
        # On a slow route, the header alone could use up the time, and no response would ever carry a message.
        until_s = loop.time() + min(request.duration_ms, RESPONSE_MS_MAX) / 1000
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
        heard_s, received, id_route = loop.time(), NO_MESSAGES, -1
        while True:
            asked_s, source = loop.time(), self._source(peer, route)
            duration_ms = RESPONSE_MS_MAX if source.via is None else RELAYED_RESPONSE_MS
            request = ChainRequest(*self._round, own_id, peer_id, have, duration_ms)
            try:
                async with aclosing(self._fetcher.stream(source, request)) as messages:
                    header = bytes(await anext(messages, b""))
                    if len(header) != ID_BYTES + len(NO_MESSAGES):
                        raise BadChunk("the response has no header")
                    if header[:ID_BYTES] != peer_id:
                        peer_id, have, received = header[:ID_BYTES], 0, NO_MESSAGES
                        # A relay that gives a second id may be forging them.
                        id_route, route = route, route + (id_route == route)
                        await self._inbox.put(_Arrival(peer, own_id, peer_id, None))
                    if header[ID_BYTES:] != received:
                        self.reset(peer)
                        return
                    async for message in messages:
                        await self._inbox.put(_Arrival(peer, own_id, peer_id, bytes(message)))
                        have, received, heard_s = have + 1, _hash_after(received, message), loop.time()
                route += asked_s > heard_s + RELAY_SILENCE_S
            except LinkError, BadChunk:
                route += 1
            if heard_s <= asked_s:
                # A response that was held for that long needs no further pause.
                held_s = loop.time() - asked_s if source.via is None else 0
                await asyncio.sleep(max(PAUSE_S_MIN, min((loop.time() - heard_s) / 10, PAUSE_S_MAX) - held_s))

    def _source(self, peer: OrgId, route: int) -> ChunkSource:
        """The direct link while it works, and otherwise each other source in turn."""
        sources = self._fetcher.sources([peer]) or (ChunkSource(peer),)
        return sources[0 if sources[0].via is None else route % len(sources)]


def _hash_after(earlier: bytes, message: bytes | memoryview) -> bytes:
    return digest("lepton/chained/stream", earlier, bytes(message[:HASHED_BYTES]))
