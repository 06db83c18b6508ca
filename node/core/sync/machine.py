"""The state machine that fetches a snapshot.

1. Discover: when far behind, or when no peer has the next block, pause block fetching and ask all peers for offers.
2. Open: choose the best offer, then fetch and verify its head. Offers from peers that failed before rank last.
3. Fetch: download the chunks from all peers that offer the snapshot. Chunks are kept if those peers disconnect.
4. Install: replace the state, and resume block fetching.

Each head and chunk is verified on arrival, so a malicious peer can only waste time. A peer that sends invalid data is
not asked again for this snapshot; one that times out is retried later. If no offer is left, blocks are fetched instead.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import assert_never

from node.base.types import Digest, Height, Instant, OrgId, PauseBlockSync, PeerFault, Tick, Tip

CHUNKS_PER_PEER_MAX = 2
"""Open requests for chunks to one peer."""
OFFERS_PER_PEER_MAX = 4
OFFERS_MS_MAX = 5_000
"""How long to wait for offers."""
RETRY_MS = 10_000
"""Time until all peers are asked for offers again, if no offer was useful or no peer is left."""
REST_MS = 3_000
"""The delay before retrying a peer after a failed request."""
ABANDON_MS = 120_000
"""A download is abandoned after this long without progress."""


@dataclass(frozen=True, slots=True)
class SnapshotOffer:
    """A snapshot that a peer offers. Equal offers mean the same snapshot."""

    height: Height
    head: Digest
    """Digest of the snapshot's parts. It depends only on the state, so all members have the same."""


@dataclass(frozen=True, slots=True)
class TipsChanged:
    """This member's height and the tips of its peers; given at every change, or every second."""

    height: Height
    tips: Mapping[OrgId, Tip]


@dataclass(frozen=True, slots=True)
class OffersReceived:
    """The response to `AskOffers`."""

    peer: OrgId
    offers: tuple[SnapshotOffer, ...]


@dataclass(frozen=True, slots=True)
class SnapshotOpened:
    """The response to `OpenSnapshot`: the head is valid and on disk. `missing` lists the missing chunks, ascending."""

    peer: OrgId
    offer: SnapshotOffer
    missing: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class ChunkStored:
    """The response to `FetchChunk`: the chunk is valid and on disk."""

    peer: OrgId
    index: int


@dataclass(frozen=True, slots=True)
class RequestFailed:
    """A request to the peer failed. With `is_fault` the peer sent invalid data."""

    peer: OrgId
    reason: str
    is_fault: bool
    index: int | None = None
    """The index of the requested chunk, if it was one."""


@dataclass(frozen=True, slots=True)
class SnapshotInstalled:
    """The response to `InstallSnapshot`: None if the snapshot is installed, else the reason why not."""

    reason: str | None


Input = TipsChanged | OffersReceived | SnapshotOpened | ChunkStored | RequestFailed | SnapshotInstalled | Tick


@dataclass(frozen=True, slots=True)
class AskOffers:
    """Ask the peer which snapshots it has; the result is `OffersReceived` or `RequestFailed`."""

    peer: OrgId


@dataclass(frozen=True, slots=True)
class OpenSnapshot:
    """Fetch and check the head; the result is `SnapshotOpened` or `RequestFailed`."""

    peer: OrgId
    offer: SnapshotOffer


@dataclass(frozen=True, slots=True)
class FetchChunk:
    """Fetch and check a chunk and keep it; the result is `ChunkStored` or `RequestFailed`."""

    peer: OrgId
    offer: SnapshotOffer
    index: int


@dataclass(frozen=True, slots=True)
class InstallSnapshot:
    """Replace this member's state by the complete snapshot; the result is `SnapshotInstalled`."""

    offer: SnapshotOffer


@dataclass(frozen=True, slots=True)
class DiscardSnapshot:
    """Delete the fetched parts of the snapshot."""

    offer: SnapshotOffer


Effect = AskOffers | OpenSnapshot | FetchChunk | PauseBlockSync | InstallSnapshot | DiscardSnapshot | PeerFault


@dataclass(slots=True)
class _Download:
    """The snapshot that is being fetched."""

    offer: SnapshotOffer
    sources: set[OrgId]
    progress_ms: int
    """When the download last made progress."""
    opening: OrgId | None = None
    missing: list[int] | None = None
    """Missing chunks without an open request, ascending; None before the head is open."""
    asked: dict[int, OrgId] = field(default_factory=dict)
    installing: bool = False


class SnapshotFetch:
    """One member's state machine for snapshots. `step` is deterministic."""

    def __init__(self, *, behind_max: int, begun: SnapshotOffer | None = None) -> None:
        """A member fetches a snapshot if it is more than `behind_max` blocks behind, or if no peer has its next block.

        `begun` is a snapshot that was partly fetched before a restart. It is continued if a peer offers it.
        """
        assert behind_max >= 1, "one block behind is usual"
        self._behind_max = behind_max
        self._begun = begun
        self._height = Height(0)
        self._tips: Mapping[OrgId, Tip] = {}
        self._asked: dict[OrgId, int] = {}
        """Peers that were asked for offers, and until when to wait for them."""
        self._offers: dict[OrgId, tuple[SnapshotOffer, ...]] = {}
        self._faulty: set[OrgId] = set()
        """Peers that sent invalid data, until a snapshot is installed or given up."""
        self._failures: Counter[OrgId] = Counter()
        """Failed requests of each peer, until a snapshot is installed."""
        self._ask_at_ms = 0
        self._held_since_ms: int | None = None
        """When fetching blocks was stopped; None while blocks are fetched."""
        self._run: _Download | None = None

    @property
    def wake_at(self) -> int | None:
        """When the next `Tick` is due, in `mono_ms`; None if none is needed."""
        if self._asked:
            return min(self._asked.values())
        return self._ask_at_ms if self._would_ask else None

    @property
    def progress(self) -> tuple[Height, int] | None:
        """Height of the snapshot that is being fetched, and the number of missing chunks."""
        run = self._run
        return None if run is None or run.missing is None else (run.offer.height, len(run.asked) + len(run.missing))

    def step(self, input: Input, *, now: Instant) -> list[Effect]:
        """Process one input. The caller performs the effects in order."""
        now_ms = now.mono_ms
        effects: list[Effect] = []
        match input:
            case TipsChanged(height, tips):
                self._height, self._tips = height, dict(tips)
            case OffersReceived(peer, offers):
                if self._asked.pop(peer, None) is not None:
                    self._take_offers(peer, offers[:OFFERS_PER_PEER_MAX])
            case SnapshotOpened(peer, offer, missing):
                self._open(peer, offer, missing, now_ms)
            case ChunkStored(peer, index):
                if self._run is not None and self._run.asked.get(index) == peer:
                    del self._run.asked[index]
                    self._run.progress_ms = now_ms
            case RequestFailed():
                effects += self._fail(input, now_ms)
            case SnapshotInstalled(reason):
                effects += self._end(now_ms, discard=reason is not None)
            case Tick():
                pass
            case _:
                assert_never(input)
        return effects + self._advance(now_ms)

    # When a snapshot is needed

    @property
    def _is_wanted(self) -> bool:
        ahead = any(tip.height > self._height for tip in self._tips.values())
        return ahead and (self._is_far or self._is_stuck)

    @property
    def _is_far(self) -> bool:
        return max((tip.height for tip in self._tips.values()), default=0) - self._height > self._behind_max

    @property
    def _is_stuck(self) -> bool:
        """Whether no peer that is ahead has the next block."""
        return not any(tip.base <= self._height + 1 <= tip.height for tip in self._tips.values())

    @property
    def _gain_min(self) -> int:
        """How far ahead a snapshot must be. For a smaller gain, fetching blocks is faster."""
        return 1 if self._is_stuck else max(1, self._behind_max // 2)

    @property
    def _would_ask(self) -> bool:
        """Whether to ask for offers: to begin, or to find more peers with the current snapshot."""
        if self._run is None:
            return self._is_wanted
        # More peers are useful only once chunks are being fetched.
        is_fetching = self._run.missing is not None and not self._run.installing
        return is_fetching and bool(set(self._tips) - self._run.sources - self._faulty)

    # Inputs

    def _take_offers(self, peer: OrgId, offers: tuple[SnapshotOffer, ...]) -> None:
        self._offers[peer] = offers
        run = self._run
        if run is None or peer in self._faulty:
            return
        if run.offer in offers:
            run.sources.add(peer)
        else:
            run.sources.discard(peer)

    def _open(self, peer: OrgId, offer: SnapshotOffer, missing: tuple[int, ...], now_ms: int) -> None:
        run = self._run
        # Ignore responses to an earlier request: the peer may have been asked for another head since.
        if run is None or (run.opening, run.offer) != (peer, offer) or run.missing is not None:
            return
        run.opening = None
        run.missing = list(missing)
        run.progress_ms = now_ms

    def _fail(self, failed: RequestFailed, now_ms: int) -> list[Effect]:
        peer, run = failed.peer, self._run
        self._asked.pop(peer, None)
        effects: list[Effect] = []
        if failed.is_fault:
            self._faulty.add(peer)
            effects.append(PeerFault(peer, failed.reason))
        if run is None:
            return effects
        # The peer becomes a source again with its next offer, unless it sent invalid data.
        run.sources.discard(peer)
        self._failures[peer] += 1
        self._ask_at_ms = min(self._ask_at_ms, now_ms + REST_MS)
        if run.opening == peer:
            run.opening = None
        if failed.index is not None and run.asked.get(failed.index) == peer and run.missing is not None:
            del run.asked[failed.index]
            run.missing = sorted((*run.missing, failed.index))
        return effects

    def _end(self, now_ms: int, *, discard: bool) -> list[Effect]:
        run, self._run, self._begun = self._run, None, None
        self._faulty.clear()
        self._offers.clear()
        self._ask_at_ms = now_ms + RETRY_MS
        if not discard:
            self._failures.clear()
        return [*self._resume_blocks(), *([DiscardSnapshot(run.offer)] if discard and run is not None else [])]

    def _resume_blocks(self) -> list[Effect]:
        """Resume block fetching until the next request for offers."""
        held, self._held_since_ms = self._held_since_ms is not None, None
        return [PauseBlockSync(False)] if held else []

    # What to do next

    def _advance(self, now_ms: int) -> list[Effect]:
        self._forget_absent(now_ms)
        run = self._run
        if run is None:
            return self._choose(now_ms) if self._is_wanted else self._resume_blocks()
        if run.installing:
            return []
        if run.offer.height <= self._height or now_ms - run.progress_ms > ABANDON_MS:
            return self._end(now_ms, discard=True)
        if run.missing is None:
            return self._open_next(run, now_ms)
        if not run.missing and not run.asked:
            run.installing = True
            return [InstallSnapshot(run.offer)]
        return [*(self._ask_all(now_ms) if self._would_ask else []), *self._fetch_more(run, run.missing)]

    def _forget_absent(self, now_ms: int) -> None:
        self._offers = {peer: offers for peer, offers in self._offers.items() if peer in self._tips}
        self._asked = {peer: at for peer, at in self._asked.items() if at > now_ms and peer in self._tips}
        if self._run is not None:
            self._run.sources &= set(self._tips)

    def _ask_all(self, now_ms: int) -> list[Effect]:
        if self._asked or now_ms < self._ask_at_ms:
            return []
        self._ask_at_ms = now_ms + RETRY_MS
        self._offers.clear()
        peers = [peer for peer in sorted(self._tips) if peer not in self._faulty]
        self._asked = dict.fromkeys(peers, now_ms + OFFERS_MS_MAX)
        return [AskOffers(peer) for peer in peers]

    def _choose(self, now_ms: int) -> list[Effect]:
        """Ask for offers. When all have responded, start with the best one."""
        if asked := self._ask_all(now_ms):
            # Otherwise many blocks would be fetched, for nothing, before the first response arrives.
            if self._held_since_ms is None:
                self._held_since_ms = now_ms
            return [PauseBlockSync(True), *asked]
        if self._asked:
            return []
        offered = {offer for peer, offers in self._offers.items() for offer in offers if peer not in self._faulty}
        good = {offer for offer in offered if offer.height >= self._height + self._gain_min}
        if not good:
            if self._held_since_ms is not None:
                # Fetch blocks for at least as long as the search for offers took.
                self._ask_at_ms = max(self._ask_at_ms, now_ms + (now_ms - self._held_since_ms))
            return self._resume_blocks()
        best = max(good, key=self._rank)
        self._run = _Download(best, self._sources(best), now_ms)
        return self._open_next(self._run, now_ms)

    def _rank(self, offer: SnapshotOffer) -> tuple[int, bool, Height, int, Digest]:
        """Sort key of offers. At equal heights, the offer with more peers is more likely to be valid."""
        sources = self._sources(offer)
        failures = min(self._failures[peer] for peer in sources)
        return -failures, offer == self._begun, offer.height, len(sources), offer.head

    def _sources(self, offer: SnapshotOffer) -> set[OrgId]:
        return {peer for peer, offers in self._offers.items() if offer in offers and peer not in self._faulty}

    def _open_next(self, run: _Download, now_ms: int) -> list[Effect]:
        if run.opening is not None:
            return []
        if not run.sources:
            # All peers that offered it sent invalid data or are gone.
            self._run = None
            for peer, offers in self._offers.items():
                self._offers[peer] = tuple(offer for offer in offers if offer != run.offer)
            # Try the other offers first. If asked now, peers that delivered nothing would only offer something new.
            self._ask_at_ms = now_ms + RETRY_MS
            return self._choose(now_ms)
        run.opening = min(run.sources)
        return [OpenSnapshot(run.opening, run.offer)]

    def _fetch_more(self, run: _Download, missing: list[int]) -> list[Effect]:
        effects: list[Effect] = []
        for _ in range(CHUNKS_PER_PEER_MAX):
            for peer in sorted(run.sources):
                in_flight = sum(1 for other in run.asked.values() if other == peer)
                if missing and in_flight < CHUNKS_PER_PEER_MAX:
                    index = missing.pop(0)
                    run.asked[index] = peer
                    effects.append(FetchChunk(peer, run.offer, index))
        return effects
