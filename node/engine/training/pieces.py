"""The data that a training round fetches, as `exchange.Piece`s that verify each chunk against the ledger."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np

from node.base.codec import DecodeError, decode
from node.base.ports import BadChunk, LinkError
from node.base.types import Digest, OrgId
from node.core.averaging import (
    Result,
    SaltedStatistics,
    chunk_bounds,
    open_result_chunk,
    open_update_chunk,
    statistics_digest,
)
from node.core.averaging.integers import Int32s
from node.engine.training.requests import LeavesRequest, ResultRequest, StatisticsRequest
from node.engine.training.threads import to_thread_if_large

STATISTICS_BYTES_MAX = 1 << 20
MODEL_HEADER_BYTES_MAX = 4 << 20


def model_bytes_max(length: int) -> int:
    """The maximum file size of a model with `length` values."""
    return 4 * length + MODEL_HEADER_BYTES_MAX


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


@dataclass(slots=True)
class LeavesPiece:
    """Consecutive leaves of an update."""

    full_request: LeavesRequest
    root: Digest
    leaves: int
    """The number of leaves of the whole update."""
    leaf: int
    """Values per leaf."""
    parts: dict[int, Int32s] = field(default_factory=dict)

    @property
    def missing(self) -> Sequence[int]:
        return range(len(self._bounds))

    @property
    def values(self) -> Int32s:
        """The values of all leaves."""
        return _joined(self.parts)

    def request(self, start: int, stop: int) -> LeavesRequest:
        return replace(self.full_request, have=self._bounds[start][0])

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        low, high = self._bounds[index]
        after, values = await to_thread_if_large(
            len(message), open_update_chunk, bytes(message), self.root, self.leaves, low, high, self.leaf
        )
        _require_full(after, high)
        self.parts[index] = values
        return True

    @property
    def _bounds(self) -> list[tuple[int, int]]:
        return list(chunk_bounds(self.full_request.start, self.full_request.stop, self.leaf))


@dataclass(slots=True)
class ResultPiece:
    """The sum of a range."""

    full_request: ResultRequest
    root: Digest
    leaf: int
    """Values per leaf."""
    parts: dict[int, Int32s] = field(default_factory=dict)

    @property
    def missing(self) -> Sequence[int]:
        return range(len(self._bounds))

    @property
    def result(self) -> Result:
        """The whole sum, so that this member can serve it."""
        return Result(_joined(self.parts), self.root, self.leaf)

    def request(self, start: int, stop: int) -> ResultRequest:
        return replace(self.full_request, have=self._bounds[start][0])

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        low, high = self._bounds[index]
        leaves = self.full_request.stop - self.full_request.start
        try:
            after, values = await to_thread_if_large(
                len(message), open_result_chunk, bytes(message), self.root, leaves, low, self.leaf
            )
            _require_full(after, high)
        except BadChunk as error:
            # Not a peer fault: a range is summed again when a contributor is dropped, and the peer may be ahead of us.
            raise LinkError(f"the peer has a different sum: {error}") from error
        self.parts[index] = values
        return True

    @property
    def _bounds(self) -> list[tuple[int, int]]:
        return list(chunk_bounds(0, self.full_request.stop - self.full_request.start, self.leaf))


def _joined(parts: Mapping[int, Int32s]) -> Int32s:
    return np.concatenate([parts[index] for index in sorted(parts)])


def _require_full(after: int, stop: int) -> None:
    """Raise `BadChunk` for a short chunk. With one leaf per chunk, a transfer would take hours."""
    if after < stop:
        raise BadChunk(f"the chunk is too short: it ends at leaf {after} instead of {stop}")
