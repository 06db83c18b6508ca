"""Fetches the headers that link this member's ledger to a checkpoint, and serves them to others.

`node.ledger.ancestry` explains why. No block is fetched until the headers have reached the ledger's last block. If the
peers lack the oldest ones, a snapshot first brings the ledger within their reach.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Any

from node.base.codec import DecodeError, decode, encode
from node.base.ports import BadChunk, ChainReader, LinkError, Writes
from node.base.types import Header, Height, OrgId, member_set_digest
from node.core.transfer import ChunkSource
from node.engine.capability import Capability
from node.engine.exchange import Chunks, Fetcher, Served
from node.engine.loop import Engine
from node.engine.sync.requests import HEADERS_BYTES_MAX, HEADERS_MAX, Headers, HeadersRequest
from node.ledger.ancestry import Ancestry, verify_descent
from node.ledger.errors import Untrusted
from node.ledger.light_client import TrustPath

RETRY_S = 1.0
HOLDER = "checkpoint"
"""This capability's name in `Engine.hold_blocks`."""


class CheckpointSync(Capability):
    """Keeps a member that is below a checkpoint on the checkpoint's history."""

    def __init__(
        self, engine: Engine, chain: ChainReader, fetcher: Fetcher, connected: Callable[[], Collection[OrgId]]
    ) -> None:
        self._engine = engine
        self._chain = chain
        self._fetcher = fetcher
        self._connected = connected
        self._ancestry: Ancestry | None = None
        self._is_holding = False
        self._turn = 0
        self._extending = asyncio.Lock()
        self._changed = asyncio.Event()

    @property
    def is_forked(self) -> bool:
        """Whether the checkpoint is proven not to descend from this member's last block."""
        replica = self._engine.replica
        if self._ancestry is None:
            return False
        return self._ancestry.digest_at(replica.height) not in (None, replica.head_digest)

    def aim(self, checkpoint: Header | None) -> None:
        """Accept only the history of this checkpoint, which is above the ledger. None ends that."""
        current = None if self._ancestry is None else self._ancestry.checkpoint
        if checkpoint != current:
            self._ancestry = None if checkpoint is None else Ancestry(checkpoint)
            self._update_hold()
            self.wake()

    def wake(self) -> None:
        """Try again now, such as after a peer has connected."""
        self._changed.set()

    def excludes(self, header: Header) -> bool:
        """Whether a fetched block must be refused, whatever its certificate."""
        return self._ancestry is not None and self._ancestry.excludes(header)

    async def verify_snapshot(self, path: TrustPath) -> None:
        """Raise `Untrusted` unless a verified trust path leads to a block of this member's history.

        Raises `LinkError` if no peer sends the headers that would show it.
        """
        ancestry, replica = self._ancestry, self._engine.replica
        header = path.target.header
        # A checkpoint never overrides the ledger, or an inviter could move this member to another history.
        if header.height > replica.height:
            verify_descent(path, replica.height, member_set_digest(replica.members))
        if ancestry is None:
            return
        if self.is_forked:
            raise Untrusted("the checkpoint does not descend from this member's ledger")
        if header.height > ancestry.checkpoint.height:
            verify_descent(path, ancestry.checkpoint.height, ancestry.checkpoint.next_members)
            return
        while header.height < ancestry.lowest:
            if not await self._extend(ancestry):
                raise LinkError(f"no peer has sent the header at height {ancestry.lowest}")
        if ancestry.excludes(header):
            raise Untrusted("its block is not an ancestor of the checkpoint")

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """A snapshot may have brought the ledger within the proven digests."""
        self._update_hold()

    def served(self) -> Iterable[Served[Any]]:
        """Any member may fetch headers."""
        return [Served(HeadersRequest, lambda asker, request: None, self._serve)]

    async def run(self) -> None:
        """Fetch headers whenever some are missing, until cancelled."""
        while True:
            self._changed.clear()
            ancestry = self._ancestry
            if ancestry is None or ancestry.lowest <= self._engine.replica.height:
                await self._changed.wait()
            elif not await self._extend(ancestry):
                with suppress(TimeoutError):
                    async with asyncio.timeout(RETRY_S):
                        await self._changed.wait()

    def _update_hold(self) -> None:
        replica = self._engine.replica
        must_hold = self._ancestry is not None and self._ancestry.digest_at(replica.height) != replica.head_digest
        if must_hold != self._is_holding:
            self._is_holding = must_hold
            self._engine.hold_blocks(must_hold, holder=HOLDER)

    async def _extend(self, ancestry: Ancestry) -> bool:
        """Ask the peers in turn until one proves further digests. Returns whether one did."""
        async with self._extending:
            lowest = ancestry.lowest
            peers = [] if ancestry.is_full else sorted(self._connected())
            for _ in peers:
                # Take turns, so that a malicious peer cannot slow the download by sending one header at a time.
                self._turn += 1
                await self._fetch(peers[self._turn % len(peers)], ancestry)
                if ancestry.lowest < lowest:
                    self._update_hold()
                    return True
            return False

    async def _fetch(self, peer: OrgId, ancestry: Ancestry) -> None:
        count = min(HEADERS_MAX, max(1, ancestry.lowest - self._engine.replica.height))
        request = HeadersRequest(ancestry.lowest, count)
        # An invalid header is no fault of the peer: the checkpoint's source may have lied instead.
        with suppress(LinkError, BadChunk, DecodeError, Untrusted):
            answer = await self._fetcher.ask(ChunkSource(peer), request, HEADERS_BYTES_MAX)
            ancestry.extend(decode(Headers, answer).headers[:count])

    async def _serve(self, asker: OrgId, request: HeadersRequest) -> Chunks:
        headers = []
        for below in range(min(request.count, HEADERS_MAX)):
            height = Height(request.highest - below)
            certified = self._chain.certified_header(height) if 0 < height <= self._chain.height() else None
            if certified is None:
                break
            headers.append(certified.header)
            # Votes must not wait for the whole response.
            await asyncio.sleep(0)
        yield encode(Headers(tuple(headers)))
