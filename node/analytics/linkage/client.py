"""The daemon's handle on a linkage's worker process. Only that process parses tables, and it returns no secret key."""

from array import array
from collections.abc import Sequence
from typing import Any

from node.analytics.linkage.errors import LinkageError, PeerError
from node.analytics.linkage.messages import (
    IDS_MAX,
    KEY_BYTES,
    MESSAGE_BYTES_MAX,
    Advance,
    Advanced,
    Build,
    Built,
    IdSummary,
    IdTable,
    Load,
    Long,
    Report,
    Reported,
    Result,
    Start,
    Started,
    Step,
)
from node.base.sandbox.worker import WorkerProcess
from node.ledger.contracts.linkages import Purpose


class LinkageWorker(WorkerProcess):
    """Call `load`, `start`, `step` until it is done, and `result`. All raise `LinkageError`, which ends the attempt."""

    name = "linkage process"
    module = "node.analytics.linkage.process"
    error = LinkageError
    attempts = 1  # The keys die with the process.

    async def load(self, table: IdTable) -> IdSummary:
        """Read the table's ids. The file is not needed afterwards."""
        summary, _ = await self.request(Long(), (Load(table=table).model_dump_json().encode(),), IdSummary)
        return summary

    async def start(self, purpose: Purpose, *, is_proposer: bool, context: bytes, peer_ids: int) -> None:
        """Begin an attempt with fresh keys. The caller has charged `peer_ids` to its quota.

        `context` identifies the attempt, and is the same at both members.
        """
        if not 0 <= peer_ids <= IDS_MAX:
            raise PeerError(f"the peer's list must have at most {IDS_MAX:,} ids")
        await self.request(Start(purpose=purpose, is_proposer=is_proposer, peer_ids=peer_ids), (context,), Started)

    async def step(self, received: bytes) -> Step:
        """Take the peer's message, which is empty in the proposer's first step. Raises `PeerError` if it is invalid."""
        # One byte too many is enough for the worker to reject the message, and to end the attempt.
        reply, parts = await self.request(Advance(), (received[: MESSAGE_BYTES_MAX + 1],), Advanced)
        if reply.fault is not None:
            raise PeerError(reply.fault)
        return Step(parts[0] if parts else None, reply.progress, reply.is_done)

    async def result(self) -> Result:
        """What this member has learned."""
        reply, (rows, keys) = await self.request(Report(), (), Reported)
        return Result(reply.shared, array("q", rows), _Keys(keys))

    async def build(self, request: Build, rows: bytes, keys: bytes, seed: bytes) -> tuple[Built, bytes]:
        """Write a new data set's table from a packed result. Also returns the ids of a match's keys, as JSON."""
        built, (key_map,) = await self.request(Long(), (request.model_dump_json().encode(), rows, keys, seed), Built)
        return built, key_map


class _Keys(Sequence[bytes]):
    """Packed keys. As a list, a million would take four times the memory."""

    def __init__(self, packed: bytes) -> None:
        self._packed = packed

    def __len__(self) -> int:
        return len(self._packed) // KEY_BYTES

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return [self[at] for at in range(len(self))[index]]
        start = range(len(self))[index] * KEY_BYTES
        return self._packed[start : start + KEY_BYTES]
