"""Provides the states of a job's server optimizer: from disk, or from other participants.

Each round's model file names the state after that round by its SHA-256, so members that agree on a model also agree on
the state. A member stores the state before the model, and serves it to peers with access to that model.
"""

import asyncio
from functools import partial
from pathlib import Path

from node.base.ml.ports import LearnerError
from node.base.types import Digest
from node.engine.exchange import File, Watch
from node.engine.training.heartbeat import Heartbeat
from node.engine.training.requests import OptimizerRequest
from node.engine.training.step import Services
from node.learning.spec.server_optimizers import OptimizerState
from node.ledger.contracts.training import JobView


def state_download(job: JobView, training_round: int, digest: Digest, values: int, folder: Path) -> File:
    """The download of the state for a model with this many values. Raises `LearnerError`."""
    if job.options.server_optimizer is None:
        raise LearnerError("The model names the state of a server optimizer, but the job has none.")
    request = partial(OptimizerRequest, job.id, training_round, digest)
    return File(request(0), digest, len(OptimizerState(job.options.server_optimizer, values).file), request, folder)


async def stored_state(
    services: Services, job: JobView, training_round: int, digest: Digest, values: int, watch: Watch
) -> Path:
    """The file of the state after a closed round, fetched if necessary. Raises `LearnerError` and `OSError`."""
    path = services.store.optimizer_path(job.id, training_round)
    async with Heartbeat("loading the optimizer's state", watch, services.clock):
        if await asyncio.to_thread(services.store.size_of, path, digest) is not None:
            return path
    piece = state_download(job, training_round, digest, values, services.store.models)
    await services.fetch(job, piece, services.others(job.terms.participants), watch)
    async with Heartbeat("storing the optimizer's state", watch, services.clock):
        await asyncio.to_thread(services.store.write_optimizer, job.id, training_round, piece.view)
    return path
