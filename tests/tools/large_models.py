"""Makes the small models of `TrainingWorld` take the paths of large ones."""

from contextlib import contextmanager
from dataclasses import replace

import pytest

from node.base.buffers import storage
from node.core.averaging.sum import layout
from node.edge.storage import image
from node.engine.training import file_drafts
from tests.tools.training import FakeLearner

STALE = b"unmasked"


@contextmanager
def as_large_model(*, on_disk=False):
    """Scale the thresholds down, and fill every recycled buffer with `STALE`."""
    take_pages, train = storage.take_pages, FakeLearner.train

    async def train_into_storage(learner, job, preprocessing, data, *arguments):
        trained = await train(learner, job, preprocessing, data, *arguments)
        size = len(trained.parameters)
        parameters = storage.allocator_for(size, data.parent)(size)
        parameters[:] = trained.parameters
        return replace(trained, parameters=parameters)

    def stale_pages(size):
        pages = take_pages(size)
        pages[:] = (STALE * (size // len(STALE) + 1))[:size]
        return pages

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(layout, "CHUNK_VALUES", 2_048)
        patch.setattr(layout, "BLOCK_VALUES", 1_024)
        patch.setattr(image, "BLOCK_BYTES", 16_384)
        patch.setattr(file_drafts, "BEHIND_BYTES_MIN", 0)
        patch.setattr(storage, "POOLED_BYTES_MIN", 0)
        patch.setattr(storage, "take_pages", stale_pages)
        patch.setattr(image, "take_pages", stale_pages)
        patch.setattr(FakeLearner, "train", train_into_storage)
        if on_disk:
            patch.setattr(storage, "MEMORY_MODEL_BYTES_MAX", 0)
        yield
