"""A version of a data set that is fetched chunk by chunk into a place on disk."""

import asyncio
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import ParamSpec, TypeVar

from node.base.ports import BadChunk
from node.base.types import Digest, OrgId
from node.edge.vault import ChunkPlace, sealed_bytes_max
from node.engine.exchange import PIECE_BYTES, Search
from node.engine.transfer.requests import ChunksRequest, Claim

P = ParamSpec("P")
T = TypeVar("T")


class Goal:
    """Implements `Piece`. The chunks come from several members at once."""

    def __init__(
        self, claim: Claim, digests: Sequence[Digest], place: ChunkPlace, holders: Callable[[], Sequence[OrgId]]
    ) -> None:
        """`holders` are the members that have it, as listed on the ledger, the owner first."""
        self.digests = digests
        self.missing: Sequence[int] = ()
        """See `Piece`."""
        # A weak reference, because a cycle would keep the digests until a full garbage collection.
        self.search = Search(weakref.proxy(self), holders)
        self._claim = claim
        self._place = place
        self._came: set[int] = set()
        self._begun: list[bytes] = []
        """Of the first chunk, which may be long."""

    @property
    def done(self) -> int:
        """The number of stored chunks."""
        return len(self.digests) - len(self.missing) + len(self._came)

    async def look(self) -> int:
        """Find the chunks that are not in the place yet, and return their number. Raises `OSError`."""
        self.missing = await asyncio.to_thread(self._place.missing, self.digests, sealed_bytes_max(0))
        return len(self.missing)

    def request(self, start: int, stop: int) -> ChunksRequest:
        """See `Piece`."""
        if start == 0:
            self._begun.clear()
        return ChunksRequest(self._claim, start, stop)

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        """See `Piece`."""
        chunk = b"".join((*self._begun, message)) if index == 0 and self._begun else message
        if len(chunk) > sealed_bytes_max(index):
            raise BadChunk(f"it has more than {sealed_bytes_max(index)} bytes")
        if await to_the_end(self._place.put_if_valid, self.digests[index], chunk):
            self._came.add(index)
            return True
        if index or len(message) != PIECE_BYTES:
            raise BadChunk("it is not the one that the fingerprint on the ledger covers")
        self._begun.append(bytes(message))
        return False


async def to_the_end(store: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run on a thread, and wait for its end even if cancelled, so that nothing is written afterwards."""
    storing = asyncio.ensure_future(asyncio.to_thread(store, *args, **kwargs))
    try:
        return await asyncio.shield(storing)
    except asyncio.CancelledError:
        while not storing.done():
            # Who was stopped is cancelled again when the whole transfer ends.
            with suppress(asyncio.CancelledError):
                await asyncio.wait((storing,))
        raise
