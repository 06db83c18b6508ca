"""Makes, fetches, installs and serves snapshots. `core.sync` decides when to fetch one, and from whom.

Reading, writing, hashing and verifying run on worker threads, so that they do not block the event loop.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Protocol, assert_never

from node.base.codec import DecodeError, decode, encode
from node.base.ports import BadChunk, BulkRefused, Clock, LinkError, NewBase, Verifier, Writes
from node.base.types import Genesis, Height, OrgId, PauseBlockSync, Tick, Tip
from node.core import sync
from node.core.sync import SnapshotOffer
from node.core.transfer import ChunkSource
from node.engine.capability import Capability
from node.engine.exchange import Chunks, Fetcher, Served
from node.engine.loop import Engine
from node.engine.sync.requests import (
    OFFERS_BYTES_MAX,
    Offers,
    SnapshotChunkRequest,
    SnapshotHeadRequest,
    SnapshotsRequest,
)
from node.ledger.errors import LedgerError, Untrusted
from node.ledger.light_client import TrustPath
from node.ledger.snapshot import (
    CHUNK_BYTES_MAX,
    HEAD_BYTES_MAX,
    SnapshotHead,
    all_writes,
    chunk_writes,
    decode_head,
    parts_digest,
    verify_head,
)

LOOK_S = 1.0
"""How often the core receives this member's height and the peers' tips. During a download, also after each block."""
LOOK_BLOCKS = 16
"""While a peer is ahead, the core is also updated after this many blocks."""


class SnapshotStore(Protocol):
    """Stores snapshots. All methods block, and raise `OSError`."""

    def heights(self) -> tuple[Height, ...]:
        """The heights of the complete snapshots, ascending."""
        ...

    def head(self, height: Height) -> bytes | None:
        """The head of a complete snapshot."""
        ...

    def chunk(self, height: Height, index: int) -> bytes | None:
        """One chunk of a complete snapshot."""
        ...

    def incoming(self) -> bytes | None:
        """The head of the snapshot that is being fetched."""
        ...

    def begin_incoming(self, head: bytes, *, same: bool) -> None:
        """Start to fetch a snapshot. With `same`, keep the chunks that are already stored."""
        ...

    def incoming_chunks(self) -> Iterator[tuple[int, bytes]]:
        """The stored chunks. An incomplete last one is removed."""
        ...

    def add_incoming(self, index: int, chunk: bytes) -> None:
        """Store a checked chunk, synced to disk."""
        ...

    def ordered_incoming(self) -> Iterator[bytes]:
        """All chunks by index."""
        ...

    def keep_incoming(self, height: Height) -> None:
        """Serve the fetched snapshot from now on, because it is installed."""
        ...

    def drop_incoming(self) -> None:
        """Delete the snapshot that is being fetched."""
        ...


@dataclass(frozen=True, slots=True)
class Terms:
    """Settings for creating and fetching snapshots."""

    every: int
    """The number of blocks between snapshots; 0 disables them."""
    behind_max: int
    """A member that is further behind fetches a snapshot if it can, else blocks."""
    keep: int = 0
    """How many full blocks to keep below a new snapshot. Older ones are pruned to header and certificate. 0 keeps all.
    """


Make = Callable[[Callable[[], bool]], Callable[[], Height | None]]
"""Called right after a commit, with a `cancelled` callback. Freezes the current state and returns a function that
writes its snapshot on a worker thread. Both raise `OSError`, including when the state does not match the block's state
root."""


class SnapshotSync(Capability):
    """The capability that manages this member's snapshots."""

    def __init__(
        self,
        *,
        genesis: Genesis,
        verify: Verifier,
        verify_history: Callable[[TrustPath], Awaitable[None]],
        engine: Engine,
        fetcher: Fetcher,
        snapshot_store: SnapshotStore,
        make: Make,
        prune: Callable[[Height], Awaitable[None]],
        clock: Clock,
        terms: Terms,
        log: Callable[[str], None],
        on_fault: Callable[[OrgId, str], None],
    ) -> None:
        """`verify_history` is `CheckpointSync.verify_snapshot`."""
        self._genesis = genesis
        self._verify = verify
        self._verify_history = verify_history
        self._engine = engine
        self._fetcher = fetcher
        self._snapshot_store = snapshot_store
        self._make = make
        self._prune = prune
        self._clock = clock
        self._terms = terms
        self._log = log
        self._on_fault = on_fault
        self._machine = sync.SnapshotFetch(behind_max=terms.behind_max)
        self._inputs: deque[sync.Input] = deque()
        self._ready = asyncio.Event()
        self._writing = asyncio.Lock()
        self._head: SnapshotHead | None = None
        self._opening: tuple[OrgId, SnapshotOffer] | None = None
        """The peer and snapshot whose head was requested last. Other heads are ignored."""
        self._offers: dict[Height, SnapshotOffer] = {}
        self._making: asyncio.Task[None] | None = None
        self._ending = False

    @property
    def progress(self) -> tuple[Height, int] | None:
        """The height of the snapshot that is being fetched, and the number of missing chunks."""
        return self._machine.progress

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """The last committed block is on disk: freeze its state now, if a snapshot is due."""
        is_ahead = any(tip.height > height for tip in self._engine.replica.tips.values())
        if (is_ahead and height % LOOK_BLOCKS == 0) or self._machine.progress is not None:
            self._ready.set()
        every = self._terms.every
        is_free = self._head is None and (self._making is None or self._making.done())
        if every and height % every == 0 and is_free and not self._is_behind:
            try:
                work = self._make(lambda: self._ending)
            except OSError as error:
                self._log(f"could not create a snapshot at height {height}: {error}")
                return
            self._making = asyncio.create_task(self._create(height, work))

    async def run(self) -> None:
        """Fetch snapshots when needed, until cancelled. Raises `OSError` if the disk fails."""
        # The supervisor calls this again after an error.
        self._ending = False
        begun = await asyncio.to_thread(self._partial_download)
        self._machine = sync.SnapshotFetch(behind_max=self._terms.behind_max, begun=begun)
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    self._poll_tips()
                    while self._inputs:
                        for effect in self._machine.step(self._inputs.popleft(), now=self._clock.now()):
                            await self._perform(effect, group)
                    await self._wait()
        except Exception:
            # Until the next attempt, catch up by blocks.
            self._head = self._opening = None
            self._inputs.clear()
            self._engine.hold_blocks(False)
            raise
        finally:
            self._ending = True
            if self._making is not None:
                await asyncio.gather(self._making, return_exceptions=True)

    def served(self) -> Iterable[Served[Any]]:
        """Any member may fetch snapshots."""
        return (
            self._serving(SnapshotsRequest, lambda asked: self._offered()),
            self._serving(SnapshotHeadRequest, lambda asked: self._snapshot_store.head(asked.height)),
            self._serving(SnapshotChunkRequest, lambda asked: self._snapshot_store.chunk(asked.height, asked.index)),
        )

    # Making and serving

    @property
    def _is_behind(self) -> bool:
        return self._engine.replica.is_behind(self._terms.every)

    async def _create(self, height: Height, work: Callable[[], Height | None]) -> None:
        try:
            if await asyncio.to_thread(work) is None:
                return
            self._log(f"created a snapshot at height {height}")
            if self._terms.keep and height > self._terms.keep:
                await self._prune(Height(height - self._terms.keep))
                self._engine.pruned()
        except (OSError, LedgerError) as error:
            self._log(f"could not create a snapshot at height {height}: {error}")

    def _serving[R](self, request: type[R], read: Callable[[R], bytes | None]) -> Served[R]:
        async def answer(asker: OrgId, asked: R) -> Chunks:
            try:
                payload = await asyncio.to_thread(read, asked)
            except OSError as error:
                self._log(f"could not read a snapshot: {error}")
                payload = None
            if payload is None:
                raise BulkRefused("snapshot not found")
            yield payload

        return Served(request, lambda asker, asked: None, answer)

    def _offered(self) -> bytes:
        return encode(Offers(tuple(filter(None, map(self._offer, self._snapshot_store.heights())))))

    def _offer(self, height: Height) -> SnapshotOffer | None:
        if height not in self._offers:
            data = self._snapshot_store.head(height)
            if data is None:
                return None
            self._offers = {
                stored: offer for stored, offer in self._offers.items() if stored in self._snapshot_store.heights()
            }
            self._offers[height] = SnapshotOffer(height, parts_digest(decode_head(data).parts))
        return self._offers[height]

    # Driving the state machine

    def _poll_tips(self) -> None:
        replica = self._engine.replica
        tips: Mapping[OrgId, Tip] = replica.tips
        self._inputs.append(sync.TipsChanged(replica.height, tips))

    async def _wait(self) -> None:
        wake_at = self._machine.wake_at
        until_wake_s = LOOK_S if wake_at is None else max(0.0, (wake_at - self._clock.now().mono_ms) / 1000)
        try:
            async with asyncio.timeout(min(LOOK_S, until_wake_s)):
                await self._ready.wait()
        except TimeoutError:
            self._inputs.append(Tick())
        self._ready.clear()

    def _enqueue(self, item: sync.Input) -> None:
        self._inputs.append(item)
        self._ready.set()

    async def _perform(self, effect: sync.Effect, group: asyncio.TaskGroup) -> None:
        match effect:
            case sync.AskOffers(peer):
                group.create_task(self._ask(peer))
            case sync.OpenSnapshot(peer, offer):
                self._opening = (peer, offer)
                group.create_task(self._open(peer, offer))
            case sync.FetchChunk(peer, offer, index):
                assert self._head is not None, "it is open"
                group.create_task(self._fetch(peer, offer, index, self._head))
            case PauseBlockSync(active):
                self._engine.hold_blocks(active)
            case sync.InstallSnapshot(offer):
                assert self._head is not None, "it is open"
                group.create_task(self._install(offer, self._head))
            case sync.DiscardSnapshot():
                self._head = self._opening = None
                async with self._writing:
                    await asyncio.to_thread(self._snapshot_store.drop_incoming)
            case sync.PeerFault(peer, reason):
                self._on_fault(peer, reason)
            case _:
                assert_never(effect)

    async def _ask(self, peer: OrgId) -> None:
        try:
            answer = await self._get(peer, SnapshotsRequest(), OFFERS_BYTES_MAX)
            offers = decode(Offers, answer).offers
            # The operator's halt applies to snapshots, too.
            within = tuple(offer for offer in offers if self._engine.replica.may_reach(offer.height))
            self._enqueue(sync.OffersReceived(peer, within))
        except LinkError as error:
            self._enqueue(sync.RequestFailed(peer, str(error), is_fault=False))
        except (DecodeError, Untrusted) as error:
            self._enqueue(sync.RequestFailed(peer, f"sent an invalid list of snapshots: {error}", is_fault=True))

    async def _open(self, peer: OrgId, offer: SnapshotOffer) -> None:
        try:
            answer = await self._get(peer, SnapshotHeadRequest(offer.height), HEAD_BYTES_MAX)
            head = await asyncio.to_thread(self._verified_head, offer, answer)
            await self._verify_history(head.path)
            async with self._writing:
                if self._opening != (peer, offer):
                    return
                missing = await asyncio.to_thread(self._store_head, offer, head, answer)
                if self._opening != (peer, offer):
                    return
                self._head = head
        except LinkError as error:
            self._enqueue(sync.RequestFailed(peer, str(error), is_fault=False))
        except Untrusted as error:
            self._enqueue(
                sync.RequestFailed(peer, f"sent an invalid snapshot for height {offer.height}: {error}", is_fault=True)
            )
        else:
            self._log(f"downloading the snapshot at height {offer.height} (chunks left: {len(missing)})")
            self._enqueue(sync.SnapshotOpened(peer, offer, missing))

    async def _fetch(self, peer: OrgId, offer: SnapshotOffer, index: int, head: SnapshotHead) -> None:
        try:
            answer = await self._get(peer, SnapshotChunkRequest(offer.height, index), CHUNK_BYTES_MAX)
            await asyncio.to_thread(chunk_writes, head.parts[index], answer)
        except LinkError as error:
            self._enqueue(sync.RequestFailed(peer, str(error), is_fault=False, index=index))
            return
        except Untrusted as error:
            reason = f"sent an invalid chunk {index} of the snapshot at height {offer.height}: {error}"
            self._enqueue(sync.RequestFailed(peer, reason, is_fault=True, index=index))
            return
        async with self._writing:
            if self._head is not head:
                # The snapshot was given up meanwhile. Do not count this as a chunk of the next one.
                return
            await asyncio.to_thread(self._snapshot_store.add_incoming, index, answer)
        self._enqueue(sync.ChunkStored(peer, index))

    async def _install(self, offer: SnapshotOffer, head: SnapshotHead) -> None:
        headers = tuple(step.certified for step in head.path.steps)
        parts, snapshot_store = head.parts, self._snapshot_store
        base = NewBase(
            head.certified, head.receipts, headers, lambda: all_writes(parts, snapshot_store.ordered_incoming())
        )
        try:
            installed = await self._engine.rebase(base)
            await asyncio.to_thread(snapshot_store.keep_incoming, offer.height)
        except (OSError, LedgerError) as error:
            self._log(f"could not install the snapshot at height {offer.height}: {error}")
            self._enqueue(sync.SnapshotInstalled(str(error)))
        else:
            outcome = "is installed" if installed else "was skipped: the ledger has reached it or must halt before it"
            self._log(f"the snapshot at height {offer.height} {outcome}")
            self._enqueue(sync.SnapshotInstalled(None))
        self._head = None

    async def _get(self, peer: OrgId, request: Any, bytes_max: int) -> bytes:
        """Fetch a whole response. Raises `LinkError`, and `Untrusted` if it is too long."""
        try:
            return await self._fetcher.ask(ChunkSource(peer), request, bytes_max)
        except BadChunk as error:
            raise Untrusted(str(error)) from error

    # On worker threads

    def _partial_download(self) -> SnapshotOffer | None:
        data = self._snapshot_store.incoming()
        if data is None:
            return None
        try:
            head = decode_head(data)
        except Untrusted:
            self._snapshot_store.drop_incoming()
            return None
        return SnapshotOffer(head.height, parts_digest(head.parts))

    def _verified_head(self, offer: SnapshotOffer, data: bytes) -> SnapshotHead:
        """Decode a head, and verify it from the genesis. Raises `Untrusted`."""
        head = decode_head(data)
        if SnapshotOffer(head.height, parts_digest(head.parts)) != offer:
            raise Untrusted("the snapshot does not match the offer")
        verify_head(self._genesis, head, self._verify)
        return head

    def _store_head(self, offer: SnapshotOffer, head: SnapshotHead, data: bytes) -> tuple[int, ...]:
        """Store a verified head, and return which of its chunks are missing. Raises `Untrusted`, `OSError`."""
        self._snapshot_store.begin_incoming(data, same=self._partial_download() == offer)
        stored = set()
        for index, chunk in self._snapshot_store.incoming_chunks():
            if index < len(head.parts) and index not in stored:
                chunk_writes(head.parts[index], chunk)
                stored.add(index)
        return tuple(index for index in range(len(head.parts)) if index not in stored)
