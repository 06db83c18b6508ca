"""Keeps a reducer's sum, and a backup reducer's leaves, on disk until the round closes.

The contributors of a secure, robust or private round cannot change once they are final, and every sum needs the leaves
of all of them. If one contributor then disappears, the others could not recompute what they lose in a restart.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import CancelledError, ThreadPoolExecutor
from contextlib import contextmanager
from queue import SimpleQueue

from node.base.ports import BadChunk, LinkError
from node.base.types import Digest
from node.core.averaging.sum import Chunk
from node.engine.exchange import Piece
from node.engine.training.files import TrainingFiles, input_name
from node.engine.training.pieces import LeavesPiece
from node.engine.training.step import Step


class StoredChunks:
    """An encrypted file with the leaves [start, stop) of the update or sum with this root. Methods raise `OSError`."""

    def __init__(self, store: TrainingFiles, step: Step, root: Digest, start: int, stop: int) -> None:
        self._store = store
        self._name = input_name(step.job.id, step.record.training_round, f"{root.hex()[:16]}-{start}-{stop}")

    def write(self, chunks: Iterable[Chunk]) -> None:
        """Sync the chunks to disk. Blocking."""
        self._store.write_chunks(self._name, (chunk.message for chunk in chunks))

    @contextmanager
    def following(self, piece: LeavesPiece) -> Iterator[Callable[[], None]]:
        """Write the chunks while they are fetched. Then call the yielded function, which blocks until they are synced.

        Leaving the context before the last chunk discards the file.
        """
        if len(piece.missing) <= 1:
            yield lambda: self.write(piece.chunks)
            return
        has_more = SimpleQueue[bool]()

        def arrivals() -> Iterator[Chunk]:
            for index in range(piece.count):
                while (chunk := piece.chunk(index)) is None:
                    if not has_more.get():
                        raise CancelledError
                yield chunk

        piece.on_taken = lambda: has_more.put(True)
        thread = ThreadPoolExecutor(1, "backup")
        try:
            yield thread.submit(self.write, arrivals()).result
        finally:
            has_more.put(False)
            thread.shutdown(wait=False)

    async def restore(self, piece: Piece) -> bool:
        """Pass the stored chunks to an empty `piece`, which verifies them. Returns whether it is complete."""
        count = len(piece.missing)
        messages = self._store.read_chunks(self._name, count)
        try:
            for index in range(count):
                message = await asyncio.to_thread(next, messages, None)
                if message is None or not await piece.take(index, message):
                    return False
        except BadChunk, LinkError:
            return False
        return True
