"""Keeps the leaves that a backup reducer holds on disk.

The contributors of a secure round cannot change once they are final. If a reducer then disappears and its backup
restarts, the round could not finish without this copy of the reducer's own leaves.
"""

import asyncio
from collections.abc import Sequence
from typing import Self

from node.base.ports import BadChunk
from node.core.averaging import FetchLeaves
from node.engine.training.files import TrainingFiles, input_name
from node.engine.training.pieces import LeavesPiece
from node.engine.training.requests import LeavesRequest
from node.engine.training.task import Task


class DurableLeaves:
    """A `Piece` that syncs each verified chunk of `piece` to disk. Methods raise `OSError`."""

    def __init__(self, piece: LeavesPiece, store: TrainingFiles, task: Task, work: FetchLeaves) -> None:
        self._piece = piece
        self._store = store
        part = f"leaves-{task.job.terms.participants.index(work.owner)}-{work.start}-{work.stop}"
        self._names = [input_name(task.job.id, task.record.training_round, f"{part}-{at}") for at in piece.missing]
        self.missing: Sequence[int] = piece.missing

    async def restored(self) -> Self:
        """Take the chunks that were stored before a restart."""
        self.missing = [index for index in self.missing if not await self._restore(index)]
        return self

    def request(self, start: int, stop: int) -> LeavesRequest:
        return self._piece.request(start, stop)

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        await self._piece.take(index, message)
        await asyncio.to_thread(lambda: self._store.write_sealed(self._names[index], bytes(message)))
        return True

    async def _restore(self, index: int) -> bool:
        message = await asyncio.to_thread(self._store.read_sealed, self._names[index])
        try:
            return message is not None and await self._piece.take(index, message)
        except BadChunk:
            return False
