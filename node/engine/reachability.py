"""Checks whether peers can connect to this member, which it cannot test from inside its own network.

The member asks a peer to dial back. The peer dials only the addresses on the requester's member card (its signed
keys and addresses), and reports only those that authenticated as the requester.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import compress, count
from typing import Any, ClassVar

from node.base.codec import DecodeError, decode, encode
from node.base.ports import BadChunk, BulkRefused, Clock, LinkError, StateReader, Writes
from node.base.types import Height, OrgId
from node.core.transfer import ChunkSource
from node.engine.capability import Capability
from node.engine.exchange import Chunks, Fetcher, Served
from node.ledger.contracts import membership
from node.ledger.contracts.contract import touches, view

POLL_S = 1.0
"""How often to look for a first link, and for a lost one."""
SETTLE_S = 2.0
"""The delay before a check, so that the peer has its bulk link and the block with a new address."""
RETRY_S = 5.0
"""The interval after a peer did not answer or refused."""
ASK_S = 35.0
"""The interval after a failed check. It exceeds `EACH_MS`, because there may be only one peer to ask."""
ASK_AGAIN_S = 3_600.0
"""The interval after a successful check."""
EACH_MS = 30_000
"""The minimum interval between two requests from one peer."""
DIAL_S = 3.0
ADDRESSES_MAX = 4
ANSWER_BYTES_MAX = 4 << 10

Proves = Callable[[str, Collection[bytes], float], Awaitable[bool]]
"""(address, certificates, timeout_s): whether the server at the address authenticates with one of the certificates."""


@dataclass(frozen=True, slots=True)
class ReachRequest:
    """Asks a peer to dial the sender. The response is a single `Reached`."""

    TAG: ClassVar[str] = "ReachRequest"


@dataclass(frozen=True, slots=True)
class Reached:
    """The addresses at which the peer reached the requester."""

    addresses: tuple[str, ...]


class Reachability(Capability):
    """Runs reachability checks for this member, and serves those of its peers."""

    def __init__(
        self,
        state: StateReader,
        clock: Clock,
        fetcher: Fetcher,
        peers: Callable[[], Iterable[OrgId]],
        proves: Proves,
    ) -> None:
        """`peers()` are the members that are linked now."""
        self._membership = view(state, membership.NAME)
        self._clock = clock
        self._fetcher = fetcher
        self._peers = peers
        self._proves = proves
        self._reached_by: dict[OrgId, tuple[str, ...]] = {}
        self._until_ms: dict[OrgId, int] = {}
        self._addresses = self._published()
        self._has_new_addresses = False

    def served(self) -> Iterable[Served[Any]]:
        """Any member may ask to be dialled."""
        return [Served(ReachRequest, lambda asker, request: None, self._dial)]

    def status(self) -> Mapping[str, Any]:
        """The addresses at which each peer last reached this member."""
        return {"reached_by": {peer: list(addresses) for peer, addresses in self._reached_by.items()}}

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Start over if a member's addresses have changed."""
        if not touches(writes, membership.NAME):
            return
        addresses = self._published()
        if addresses != self._addresses:
            self._addresses = addresses
            self._has_new_addresses = True

    async def run(self) -> None:
        """Ask the peers in turn, until cancelled."""
        for turn in count():
            wait_s = await self._check(turn)
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s):
                    await self._until_outdated()
                self._has_new_addresses = False
                self._reached_by.clear()

    async def ask(self, peer: OrgId) -> bool:
        """Ask a peer to dial back. Returns whether it reached this member."""
        try:
            answer = await self._fetcher.ask(ChunkSource(peer), ReachRequest(), ANSWER_BYTES_MAX)
            self._reached_by[peer] = decode(Reached, answer).addresses
        except LinkError, BadChunk, DecodeError:
            self._reached_by.pop(peer, None)
        return bool(self._reached_by.get(peer))

    async def _check(self, turn: int) -> float:
        """Ask the peer whose turn it is. Returns the seconds until the next check."""
        peers = sorted(self._peers())
        if not peers:
            return POLL_S
        peer = peers[turn % len(peers)]
        await asyncio.sleep(SETTLE_S)
        if await self.ask(peer):
            return ASK_AGAIN_S
        return ASK_S if peer in self._reached_by else RETRY_S

    async def _until_outdated(self) -> None:
        """Wait for a new address or a lost link, whose cause may be that this member's port was closed."""
        while not self._has_new_addresses:
            linked = set(self._peers())
            await asyncio.sleep(POLL_S)
            if not linked.issubset(self._peers()):
                return

    def _published(self) -> dict[OrgId, tuple[str, ...]]:
        cards = (membership.card_of(self._membership, org) for org, _ in membership.statuses(self._membership))
        return {card.body.org: card.body.addresses for card in cards if card is not None}

    async def _dial(self, asker: OrgId, request: ReachRequest) -> Chunks:
        now_ms = self._clock.now().mono_ms
        if now_ms < self._until_ms.get(asker, now_ms):
            raise BulkRefused(f"{asker} may request only one reachability check every {EACH_MS // 1000} s")
        self._until_ms[asker] = now_ms + EACH_MS
        card = membership.card_of(self._membership, asker)
        addresses = () if card is None else card.body.addresses[:ADDRESSES_MAX]
        certificates = membership.certificates_of(self._membership, asker)
        proven = await asyncio.gather(*(self._proves(address, certificates, DIAL_S) for address in addresses))
        yield encode(Reached(tuple(compress(addresses, proven))))
