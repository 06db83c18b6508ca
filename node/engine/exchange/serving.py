"""Serves peers' requests, and relays between members that have no direct link.

Access is checked before every chunk, so a response ends as soon as access is revoked. A refused request may just be
early, so it is held and retried after each block.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import aclosing
from functools import partial
from typing import Any

from node.base.codec import DecodeError, decode, encode
from node.base.crypto import SealError, seal
from node.base.deferral import when_ready
from node.base.ports import BulkRefused, LinkError, Transport
from node.base.types import OrgId, PublicKey
from node.core.transfer import TransferProgress
from node.engine.exchange.bandwidth import Shaper
from node.engine.exchange.reading import read_with_timeout
from node.engine.exchange.requests import EARLY_WAIT_MS, PIECE_BYTES, Ask, Chunks, Served, relay_info, tag_of

RELAYS_MAX = 7
"""The maximum number of relayed responses. It is below the transport's limit, leaving room for local requests."""
RELAYS_FOR_ONE_MAX = 4
"""The maximum per requester, which may read slowly on purpose."""
RELAY_IDLE_S = EARLY_WAIT_MS / 1000
"""The requester cancels slow responses itself, so a relay drops only those that have stalled."""

DataKeyOf = Callable[[OrgId], PublicKey | None]


class Server:
    """Serves the requests of one member's peers."""

    def __init__(self, org: OrgId, transport: Transport, data_key_of: DataKeyOf, shaper: Shaper | None = None) -> None:
        """`data_key_of` returns the key to seal a member's relayed responses to, or None for a non-member."""
        self._org = org
        self._transport = transport
        self._data_key_of = data_key_of
        self._shaper = shaper or Shaper()
        self._served: dict[str, Served[Any]] = {}
        self._relayed = Counter[OrgId]()
        """The number of open relayed responses per requester."""
        self._changed = asyncio.Event()

    def register(self, served: Iterable[Served[Any]]) -> None:
        """Start serving these request types."""
        for handler in served:
            tag = tag_of(handler.request)
            assert tag not in self._served, f"the request tag {tag} is already registered"
            self._served[tag] = handler

    def changed(self) -> None:
        """Retry held requests. Call it after a block is committed or a result becomes available."""
        self._changed.set()
        self._changed = asyncio.Event()

    async def serve(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes | memoryview]:
        """Implements `BulkServer`. Raises `BulkRefused`."""
        try:
            ask = decode(Ask, request)
        except DecodeError as error:
            raise BulkRefused(f"malformed request: {error}") from error
        if ask.source is not None:
            messages = self._relay(peer, ask.source, ask)
        elif ask.asker is not None:
            messages = self._sealed(ask.asker, ask)
        else:
            messages = self._answer(peer, ask)
        async with aclosing(messages):
            async for message in messages:
                yield message

    async def _answer(self, asker: OrgId, ask: Ask) -> Chunks:
        served = self._served.get(ask.kind)
        if served is None:
            raise BulkRefused(f"this member does not serve {ask.kind}")
        try:
            request = decode(served.request, ask.body)
        except DecodeError as error:
            raise BulkRefused(f"malformed request: {error}") from error
        wait_until_s = asyncio.get_running_loop().time() + min(max(0, ask.wait_ms), EARLY_WAIT_MS) / 1000
        check_access = partial(_check_access, served, asker, request)
        has_started = False
        while True:
            changed = self._changed
            try:
                await when_ready(check_access)
                async with aclosing(served.answer(asker, request)) as chunks:
                    async for chunk in chunks:
                        for start in range(0, len(chunk), PIECE_BYTES):
                            size = min(PIECE_BYTES, len(chunk) - start)
                            await self._shaper.pace(asker, request, "sent", size, is_first=not has_started)
                            await when_ready(check_access)
                            has_started = True
                            yield chunk if len(chunk) <= PIECE_BYTES else chunk[start : start + PIECE_BYTES]
                return
            except BulkRefused:
                if has_started or not await _wait_for(changed, wait_until_s):
                    raise

    async def _relay(self, asker: OrgId, source: OrgId, ask: Ask) -> Chunks:
        """Forward a response that is sealed to the requester."""
        if len({asker, source, self._org}) < 3:
            raise BulkRefused("the requester, relay and source must be three different members")
        if self._relayed[asker] >= RELAYS_FOR_ONE_MAX:
            raise BulkRefused(f"this member is already relaying {RELAYS_FOR_ONE_MAX} responses to {asker}")
        if self._relayed.total() >= RELAYS_MAX:
            raise BulkRefused(f"this member is already relaying {RELAYS_MAX} responses")
        request = encode(Ask(ask.kind, ask.body, ask.wait_ms, asker=asker))
        self._relayed[asker] += 1
        try:
            progress = TransferProgress(RELAY_IDLE_S, asyncio.get_running_loop().time())
            async with aclosing(read_with_timeout(self._transport.fetch(source, request), progress)) as response:
                async for message in response:
                    yield message
        except LinkError as error:
            raise BulkRefused(f"the relay {self._org} got no response from {source}: {error}") from error
        finally:
            self._relayed[asker] -= 1

    async def _sealed(self, asker: OrgId, ask: Ask) -> Chunks:
        """Respond through a relay, encrypting each message so that the relay cannot read it."""
        key = self._data_key_of(asker)
        if key is None or asker == self._org:
            raise BulkRefused(f"{asker} cannot receive relayed responses")
        count = 0
        async with aclosing(self._answer(asker, ask)) as messages:
            async for message in messages:
                try:
                    yield await asyncio.to_thread(seal, key, bytes(message), relay_info(asker, self._org, ask, count))
                except SealError as error:
                    raise BulkRefused(f"cannot encrypt the response for {asker}: {error}") from error
                count += 1


def _check_access(served: Served[Any], asker: OrgId, request: Any) -> None:
    if (why := served.why_not(asker, request)) is not None:
        raise BulkRefused(why)


async def _wait_for(event: asyncio.Event, until_s: float) -> bool:
    """Wait for the event until the loop time `until_s`, and return whether it was set."""
    try:
        async with asyncio.timeout_at(until_s):
            await event.wait()
    except TimeoutError:
        return False
    return True
