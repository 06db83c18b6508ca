"""The data that a training round fetches, as `exchange.Piece`s that verify each chunk against the ledger."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from node.base.buffers.storage import Allocator
from node.base.codec import DecodeError, decode
from node.base.ports import BadChunk, LinkError
from node.base.types import Digest, OrgId
from node.core.averaging import SaltedStatistics, statistics_digest
from node.core.averaging.sum import Chunk, Layout, Result, open_result_chunk, open_update_chunk
from node.core.averaging.sum.leaves import chunk_slots
from node.engine.training.requests import LeavesRequest, ResultRequest, StatisticsRequest
from node.engine.training.threads import to_thread_if_large

STATISTICS_BYTES_MAX = 1 << 20


@dataclass(slots=True)
class StatisticsPiece:
    """A candidate's statistics."""

    job: Digest
    owner: OrgId
    root: Digest
    statistics: SaltedStatistics | None = None

    @property
    def missing(self) -> Sequence[int]:
        return (0,)

    def request(self, start: int, stop: int) -> StatisticsRequest:
        return StatisticsRequest(self.job, self.owner)

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        if len(message) > STATISTICS_BYTES_MAX:
            raise BadChunk(f"the statistics have {len(message)} bytes; the limit is {STATISTICS_BYTES_MAX}")
        try:
            statistics = decode(SaltedStatistics, bytes(message))
        except DecodeError as error:
            raise BadChunk(f"malformed statistics: {error}") from error
        if statistics_digest(statistics) != self.root:
            raise BadChunk("the statistics do not match the commitment")
        self.statistics = statistics
        return True


class LeavesPiece:
    """Consecutive leaves of an update."""

    def __init__(self, request: LeavesRequest, root: Digest, layout: Layout, allocator: Allocator) -> None:
        self._request = request
        self._root = root
        self._layout = layout
        self._bounds = layout.chunks(request.start, request.stop)
        self._slots = chunk_slots(self._bounds, layout.update_bytes, allocator)
        self._chunks: dict[int, Chunk] = {}
        self.count = len(self._bounds)
        self.on_taken: Callable[[], None] | None = None

    @property
    def missing(self) -> Sequence[int]:
        return [index for index in range(len(self._bounds)) if index not in self._chunks]

    @property
    def chunks(self) -> list[Chunk]:
        """All chunks, once the download is complete."""
        return [self._chunks[index] for index in range(len(self._bounds))]

    def chunk(self, index: int) -> Chunk | None:
        """One chunk, if it has arrived."""
        return self._chunks.get(index)

    def request(self, start: int, stop: int) -> LeavesRequest:
        return replace(self._request, have=self._bounds[start][0])

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        bounds, out = self._bounds[index], self._slots[index]
        self._chunks[index] = await to_thread_if_large(
            len(message), open_update_chunk, self._layout, message, self._root, *bounds, out
        )
        if self.on_taken is not None:
            self.on_taken()
        return True


class ResultPiece:
    """The sum of a range."""

    def __init__(self, request: ResultRequest, root: Digest, layout: Layout, allocator: Allocator) -> None:
        self._request = request
        self._root = root
        self._layout = layout
        self._range = (request.start, request.stop)
        self._bounds = layout.chunks(*self._range)
        self._slots = chunk_slots(self._bounds, layout.sum_bytes, allocator)
        self._chunks: dict[int, Chunk] = {}
        self.missing = range(len(self._bounds))
        self.on_verified: Callable[[Chunk], None] | None = None
        """Blocking. It gets each chunk while that is still in the CPU's cache."""

    @property
    def result(self) -> Result:
        """The whole sum, once the download is complete."""
        return Result(*self._range, self._root, [self._chunks[index] for index in self.missing])

    def request(self, start: int, stop: int) -> ResultRequest:
        return replace(self._request, have=self._bounds[start][0] - self._request.start)

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        try:
            if self.on_verified is None:
                self._chunks[index] = await to_thread_if_large(len(message), self._open, index, message)
            else:
                self._chunks[index] = await asyncio.to_thread(self._open, index, message)
        except BadChunk as error:
            # Not a peer fault: a range is summed again when a contributor is dropped, and the peer may be ahead of us.
            raise LinkError(f"the peer has a different sum: {error}") from error
        return True

    def _open(self, index: int, message: bytes | memoryview) -> Chunk:
        start, stop = self._bounds[index]
        chunk = open_result_chunk(self._layout, message, self._root, self._range, start, stop, self._slots[index])
        if self.on_verified is not None:
            self.on_verified(chunk)
        return chunk
