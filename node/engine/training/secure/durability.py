"""Keeps a reducer's sum, and a backup reducer's leaves, on disk until the round closes.

The contributors of a secure, robust or private round cannot change once they are final, and every sum needs the leaves
of all of them. If one contributor then disappears, the others could not recompute what they lose in a restart.
"""

import asyncio
from collections.abc import Sequence

from node.base.ports import BadChunk, LinkError
from node.base.types import Digest
from node.core.averaging import Chunk
from node.engine.exchange import Piece
from node.engine.training.files import TrainingFiles, input_name
from node.engine.training.task import Task


class StoredChunks:
    """Encrypted files with the leaves [start, stop) of the update or sum with this root. Methods raise `OSError`."""

    def __init__(self, store: TrainingFiles, task: Task, root: Digest, start: int, stop: int) -> None:
        self._store = store
        self._task = task
        self._part = f"{root.hex()[:16]}-{start}-{stop}"

    async def write(self, chunks: Sequence[Chunk]) -> None:
        """Sync the chunks to disk."""

        def write() -> None:
            for index, chunk in enumerate(chunks):
                self._store.write_sealed(self._name(index), bytes(chunk.message))

        await asyncio.to_thread(write)

    async def restore(self, piece: Piece) -> bool:
        """Pass the stored chunks to `piece`, which verifies them. Returns whether it is complete."""
        for index in piece.missing:
            message = await asyncio.to_thread(self._store.read_sealed, self._name(index))
            try:
                if message is None or not await piece.take(index, message):
                    return False
            except (BadChunk, LinkError):
                return False
        return True

    def _name(self, index: int) -> str:
        return input_name(self._task.job.id, self._task.record.training_round, f"{self._part}-{index}")
