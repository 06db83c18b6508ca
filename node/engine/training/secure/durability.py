"""Keeps a reducer's sum, and a backup reducer's leaves, on disk until the round closes.

The contributors of a secure, robust or private round cannot change once they are final, and every sum needs the leaves
of all of them. If one contributor then disappears, the others could not recompute what they lose in a restart.
"""

import asyncio
from collections.abc import Sequence

from node.base.ports import BadChunk, LinkError
from node.base.types import Digest
from node.core.averaging.sum import Chunk
from node.engine.exchange import Piece
from node.engine.training.files import TrainingFiles, input_name
from node.engine.training.step import Step


class StoredChunks:
    """An encrypted file with the leaves [start, stop) of the update or sum with this root. Methods raise `OSError`."""

    def __init__(self, store: TrainingFiles, step: Step, root: Digest, start: int, stop: int) -> None:
        self._store = store
        self._name = input_name(step.job.id, step.record.training_round, f"{root.hex()[:16]}-{start}-{stop}")

    async def write(self, chunks: Sequence[Chunk]) -> None:
        """Sync the chunks to disk."""
        await asyncio.to_thread(self._store.write_chunks, self._name, [chunk.message for chunk in chunks])

    async def restore(self, piece: Piece) -> bool:
        """Pass the stored chunks to an empty `piece`, which verifies them. Returns whether it is complete."""
        messages = await asyncio.to_thread(self._store.read_chunks, self._name, len(piece.missing))
        try:
            return messages is not None and all([await piece.take(*chunk) for chunk in enumerate(messages)])
        except (BadChunk, LinkError):
            return False
