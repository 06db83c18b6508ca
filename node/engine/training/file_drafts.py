"""Writes a large model while it is computed, and syncs it while the next round trains."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from node.base.byte_progress import ByteProgress
from node.base.types import Digest
from node.edge.storage.files import PRIVATE_MODE, PUBLIC_MODE, make_private_folder
from node.edge.storage.image import FileImage
from node.engine.training.algorithms.drafts import Draft, Drafts
from node.engine.training.files import TrainingFiles

BEHIND_BYTES_MIN = 4 << 20
"""A smaller model is computed once all sums are there, and is synced before the next round starts."""


@dataclass(frozen=True, slots=True)
class PendingWrite:
    """A model file whose digest is known, and which may not be on disk yet."""

    digest: Digest
    future: Future[None]

    @property
    def has_failed(self) -> bool:
        return self.future.done() and self.future.exception() is not None

    async def synced(self) -> None:
        """Wait until the file would survive a power loss. Raises `OSError`."""
        await asyncio.to_thread(self.future.result)


class FileDrafts(Drafts):
    """The drafts of one round. Methods block, and raise `OSError`."""

    def __init__(self, store: TrainingFiles, job: Digest, training_round: int, *, cached: bool) -> None:
        """`cached` is for a model that is read again soon."""
        self._store = store
        self._round = (job, training_round)
        self._cached = cached
        self._model: FileImage | None = None
        self._optimizer: FileImage | None = None

    @property
    def has_files(self) -> bool:
        """Whether the state is stored by `publish`."""
        return self._model is not None

    def model(self, size: int) -> Draft:
        if not is_written_behind(size):
            return super().model(size)
        self._model = _image(self._store.path(*self._round), size, PUBLIC_MODE, cached=self._cached)
        return self._model

    def optimizer(self, size: int) -> Draft:
        if not self.has_files:
            return super().optimizer(size)
        self._optimizer = _image(self._store.optimizer_path(*self._round), size, PRIVATE_MODE, cached=True)
        return self._optimizer

    @contextmanager
    def discarded_on_error(self) -> Iterator[None]:
        """An error in this context deletes the files. A mapped one frees its space once it is unreferenced."""
        with ExitStack() as on_error:
            on_error.callback(self._discard)
            yield
            on_error.pop_all()

    def publish(self, progress: ByteProgress) -> PendingWrite:
        """Sync the optimizer's state, and then begin to sync the model that names it."""
        assert self._model is not None
        if self._optimizer is not None:
            _, synced = self._store.publish(self._optimizer, progress)
            synced.result()
        return PendingWrite(*self._store.publish(self._model, progress))

    def _discard(self) -> None:
        for image in (self._model, self._optimizer):
            if image is not None:
                image.discard()


def is_written_behind(model_bytes: int) -> bool:
    """Whether such a model is worth a thread of its own."""
    return model_bytes >= BEHIND_BYTES_MIN


def _image(path: Path, size: int, mode: int, *, cached: bool) -> FileImage:
    make_private_folder(path.parent)
    return FileImage(path, size, mode, cached=cached)
