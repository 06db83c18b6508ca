"""The target of a download: a dataset version that is stored on disk chunk by chunk."""

import asyncio
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from node.base.free_space import require_space
from node.base.ports import BadChunk
from node.base.shielding import shielded
from node.base.types import Digest, OrgId
from node.edge.vault import ChunkStorage, sealed_bytes_max
from node.edge.vault.places import is_url
from node.engine.exchange import PIECE_BYTES, Search
from node.engine.transfer.requests import ChunksRequest, Claim


class DownloadTarget:
    """A `Piece` whose chunks can come from several members at once."""

    def __init__(
        self, claim: Claim, digests: Sequence[Digest], place: ChunkStorage, holders: Callable[[], Sequence[OrgId]]
    ) -> None:
        """`holders` returns the members that have the version according to the ledger, the owner first."""
        self.digests = digests
        self.missing: Sequence[int] = ()
        # A weak reference, because a cycle would keep the digests until a full garbage collection.
        self.search = Search(weakref.proxy(self), holders)
        self._claim = claim
        self._place = place
        self._received: set[int] = set()
        self._manifest_parts: list[bytes] = []
        """The messages received so far of the first chunk, the manifest, which may span several."""

    @property
    def done(self) -> int:
        """The number of stored chunks."""
        return len(self.digests) - len(self.missing) + len(self._received)

    async def find_missing(self) -> int:
        """Find the chunks that are not stored yet, and return their number. Raises `OSError`."""
        self.missing = await asyncio.to_thread(self._place.missing, self.digests, sealed_bytes_max(0))
        return len(self.missing)

    def request(self, start: int, stop: int) -> ChunksRequest:
        if start == 0:
            self._manifest_parts.clear()
        return ChunksRequest(self._claim, start, stop)

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        chunk = b"".join((*self._manifest_parts, message)) if index == 0 and self._manifest_parts else message
        if len(chunk) > sealed_bytes_max(index):
            raise BadChunk(f"the chunk is larger than {sealed_bytes_max(index)} bytes")
        if await run_to_completion(self._store, self.digests[index], chunk):
            self._received.add(index)
            return True
        if index or len(message) != PIECE_BYTES:
            raise BadChunk("the chunk does not match the fingerprint on the ledger")
        self._manifest_parts.append(bytes(message))
        return False

    def _store(self, digest: Digest, chunk: bytes | memoryview) -> bool:
        """Store a chunk if it matches the digest. Blocks, and raises `OSError`."""
        if not is_url(self._place.url):
            require_space(Path(self._place.url), len(chunk))
        return self._place.put_if_valid(digest, chunk)


async def run_to_completion[**P, T](store: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a function in a thread, and wait for it even if cancelled, so that nothing is written afterwards."""
    storing = asyncio.ensure_future(asyncio.to_thread(store, *args, **kwargs))
    try:
        return await shielded(storing)
    except asyncio.CancelledError:
        while not storing.done():
            # A stopped request is cancelled a second time when the whole transfer ends.
            with suppress(asyncio.CancelledError):
                await asyncio.wait((storing,))
        raise
