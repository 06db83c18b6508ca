"""The gossip state machine: announces this member's height, and spreads and fetches transactions and blocks.

- A member sends its tip when a link comes up, and after a new block at most once a second.
- If two members cannot dial each other, a third relays their transactions. It also sends them its tip after every
  block, because they miss each other's votes.
- Messages can be lost, so every few seconds a member resends its tip and pending transactions to one peer, round-robin
  (p2pfl#87: resending to all peers at once causes a message storm).
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import assert_never

from node.base.types import (
    FIRST_HEIGHT,
    BlocksResponse,
    CertifiedBlock,
    Digest,
    Height,
    Instant,
    LinkChanged,
    OrgId,
    PauseBlockSync,
    PeerFault,
    SendTo,
    Tick,
    Tip,
    Transaction,
    earliest,
)
from node.core.gossip.bodies import Bodies
from node.core.gossip.catch_up import CatchUp
from node.core.gossip.outbox import Outbox, message_of

TIP_INTERVAL_MS = 1_000
"""Minimum time between two announcements after blocks. Votes already show which members keep up."""
REPEAT_MS = 5_000
"""The interval between resends. They also help peers that lost their mempool in a restart, and non-voting members,
whose transactions only others can propose."""


@dataclass(frozen=True, slots=True)
class HeadChanged:
    """This member's chain has a new head; also given at the start."""

    height: Height
    head: Digest
    base: Height = FIRST_HEIGHT
    """The lowest block that this member can serve."""
    others: tuple[OrgId, ...] = ()
    """The members that this one should have a link to."""


@dataclass(frozen=True, slots=True)
class TipReceived:
    """A peer announced its chain's head."""

    peer: OrgId
    tip: Tip


@dataclass(frozen=True, slots=True)
class BlocksReceived:
    """A peer responded to a request for blocks."""

    peer: OrgId
    response: BlocksResponse


@dataclass(frozen=True, slots=True)
class BlockRefused:
    """The block of an `ApplyBlock` is invalid."""

    peer: OrgId
    reason: str


@dataclass(frozen=True, slots=True)
class NewTransactions:
    """The mempool accepted these transactions, of this member or others."""

    transactions: tuple[Transaction, ...]


@dataclass(frozen=True, slots=True)
class BodiesWanted:
    """The transactions that the current proposal lacks, and the peers to ask, the proposer first; empty for none."""

    ids: tuple[Digest, ...]
    sources: tuple[OrgId, ...]


Input = (
    HeadChanged
    | LinkChanged
    | TipReceived
    | BlocksReceived
    | BlockRefused
    | NewTransactions
    | BodiesWanted
    | PauseBlockSync
    | Tick
)


@dataclass(frozen=True, slots=True)
class SendPending:
    """Send the peer pending transactions: those of this member, or all.

    All are needed when their origin crashed after it had sent them to this member only.
    """

    peer: OrgId
    own_only: bool


@dataclass(frozen=True, slots=True)
class ApplyBlock:
    """Check and commit the next block; the result is `HeadChanged` or `BlockRefused`."""

    peer: OrgId
    certified: CertifiedBlock
    followed: bool
    """Whether the next block is already fetched. Then this one need not be synced to disk by itself."""


Effect = SendTo | SendPending | ApplyBlock | PeerFault


class Gossip:
    """One member's gossip. `step` is deterministic."""

    def __init__(self, org: OrgId) -> None:
        self._org = org
        self._catch_up = CatchUp()
        self._bodies = Bodies()
        self._outbox = Outbox(org)
        self._head: HeadChanged | None = None
        self._links: set[OrgId] = set()
        self._lacking: set[OrgId] = set()
        """Peers that lack a link to another peer of this member."""
        self._repeat_at_ms: int | None = None
        self._repeats = 0
        self._announced_ms: int | None = None
        self._announce_at_ms: int | None = None
        self._applying: Height | None = None

    @property
    def tips(self) -> dict[OrgId, Tip]:
        """The last tip of each linked peer."""
        return dict(self._catch_up.tips)

    @property
    def tip(self) -> Tip | None:
        """The tip that this member announces; None before the first `HeadChanged`."""
        head = self._head
        if head is None:
            return None
        return Tip(head.height, head.head, head.base, tuple(sorted({*head.others} - self._links)))

    @property
    def links(self) -> frozenset[OrgId]:
        """The peers with a link."""
        return frozenset(self._links)

    @property
    def wake_at(self) -> int | None:
        """When the next `Tick` is due, in `mono_ms`; None if none is needed."""
        repeat, announce = (self._repeat_at_ms, self._announce_at_ms) if self._links else (None, None)
        return earliest(repeat, announce, self._catch_up.wake_at, self._bodies.wake_at, self._outbox.wake_at)

    def awaited_from(self, peer: OrgId) -> Height | None:
        """The first height of the open request for blocks to this peer; None if there is none."""
        return self._catch_up.awaited_from(peer)

    def step(self, input: Input, *, now: Instant) -> list[Effect]:
        """Process one input. The caller performs the effects in order."""
        effects: list[Effect] = []
        match input:
            case HeadChanged():
                effects += self._advance(input, now)
            case LinkChanged(peer, up):
                effects += self._link(peer, up, now)
            case TipReceived(peer, tip):
                reason = self._catch_up.take_tip(peer, tip, now.mono_ms)
                effects += [] if reason is None else [PeerFault(peer, reason)]
                self._relink()
            case BlocksReceived(peer, response):
                reason = self._catch_up.take_blocks(peer, response, now.mono_ms)
                effects += [] if reason is None else [PeerFault(peer, reason)]
            case BlockRefused(peer, reason):
                self._applying = None
                self._catch_up.refuse(peer, now.mono_ms)
                effects.append(PeerFault(peer, reason))
            case NewTransactions(transactions):
                for transaction in transactions:
                    self._outbox.add(transaction, now.mono_ms)
            case BodiesWanted(ids, sources):
                self._bodies.want(ids, sources, now.mono_ms)
            case PauseBlockSync(active):
                self._catch_up.hold(active)
            case Tick():
                effects += self._announce(now) + self._repeat(now)
            case _:
                assert_never(input)
        return effects + self._ask(now)

    def _ask(self, now: Instant) -> list[Effect]:
        effects: list[Effect] = [
            SendTo(peer, message)
            for peers, batch in self._outbox.take(now.mono_ms)
            # One message for all of them, so that it is encoded once.
            for message in (message_of(batch),)
            for peer in peers
        ]
        bodies = self._bodies.next_request(self._links, now.mono_ms)
        if bodies is not None:
            effects.append(SendTo(*bodies))
        silent = self._catch_up.give_up(now.mono_ms)
        if silent is not None:
            effects.append(PeerFault(silent, "did not answer a request for blocks"))
        # The next request goes out before the last response is applied.
        request = self._catch_up.next_request(now.mono_ms)
        if request is not None:
            effects.append(SendTo(*request))
        fetched = self._catch_up.next_block()
        if fetched is not None and self._applying != fetched.certified.block.header.height:
            self._applying = fetched.certified.block.header.height
            effects.append(ApplyBlock(fetched.peer, fetched.certified, fetched.followed))
        return effects

    def _relink(self) -> None:
        """Note which links are missing between this member's peers, and which of theirs it lacks itself."""
        unlinked = {peer: frozenset(tip.unlinked) for peer, tip in self._catch_up.tips.items()}
        self._lacking = {peer for peer, lacks in unlinked.items() if not lacks.isdisjoint(self._links)}
        self._outbox.relink(self._links, unlinked)
        missing = set() if self._head is None else {*self._head.others} - self._links
        self._catch_up.misses_votes = any(missing - lacks for lacks in unlinked.values())

    def _advance(self, head: HeadChanged, now: Instant) -> list[Effect]:
        self._head = head
        self._applying = None
        self._catch_up.advance(head.height, now.mono_ms)
        if self._catch_up.next_block() is not None:
            # Still catching up: announce only the last block.
            return []
        if not self._links:
            return []
        self._announce_at_ms = (
            now.mono_ms if self._announced_ms is None else max(now.mono_ms, self._announced_ms + TIP_INTERVAL_MS)
        )
        return self._announce(now) or self._send_tip(self._lacking)

    def _send_tip(self, peers: Iterable[OrgId]) -> list[Effect]:
        tip = self.tip
        return [] if tip is None else [SendTo(peer, tip) for peer in sorted(peers)]

    def _announce(self, now: Instant) -> list[Effect]:
        """Send this member's tip to all peers, if that is due."""
        if self._announce_at_ms is None or now.mono_ms < self._announce_at_ms:
            return []
        self._announced_ms, self._announce_at_ms = now.mono_ms, None
        return self._send_tip(self._links)

    def _link(self, peer: OrgId, up: bool, now: Instant) -> list[Effect]:
        if not up:
            self._links.discard(peer)
            self._catch_up.drop_peer(peer)
            self._relink()
            return []
        if self._links and self._announce_at_ms is None and (tip := self.tip) is not None and peer in tip.unlinked:
            # The others pass transactions on between the two until they hear of this link.
            self._announce_at_ms = now.mono_ms + TIP_INTERVAL_MS
        self._links.add(peer)
        self._relink()
        if self._repeat_at_ms is None or self._repeat_at_ms <= now.mono_ms:
            self._repeat_at_ms = now.mono_ms + REPEAT_MS
        return [*self._send_tip([peer]), SendPending(peer, own_only=True)]

    def _repeat(self, now: Instant) -> list[Effect]:
        if self._repeat_at_ms is None or now.mono_ms < self._repeat_at_ms or not self._links:
            return []
        self._repeat_at_ms = now.mono_ms + REPEAT_MS
        peers = sorted(self._links)
        peer = peers[self._repeats % len(peers)]
        self._repeats += 1
        return [*self._send_tip([peer]), SendPending(peer, own_only=False)]
