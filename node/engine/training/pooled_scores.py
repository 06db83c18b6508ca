"""Provides the record of a job's pooled validation scores: from disk, or from other participants.

A member stores it before the model that names it, and serves it to the participants with access to that model.
"""

import asyncio
from functools import partial

from node.base.types import Digest
from node.engine.exchange import File, Watch
from node.engine.training.requests import PooledScoresRequest
from node.engine.training.step import Services
from node.learning.spec.pooled_scores import SCORES_BYTES_MAX
from node.ledger.contracts.training import JobView


async def stored_scores(services: Services, job: JobView, training_round: int, digest: Digest, watch: Watch) -> bytes:
    """The file after a closed round, fetched if necessary. Raises `LearnerError` and `OSError`."""
    path = services.store.scores_path(job.id, training_round)
    if await asyncio.to_thread(services.store.size_of, path, digest) is not None:
        return await asyncio.to_thread(path.read_bytes)
    request = partial(PooledScoresRequest, job.id, training_round, digest)
    piece = File(request(0), digest, SCORES_BYTES_MAX, request)
    await services.fetch(job, piece, services.others(job.terms.participants), watch)
    await asyncio.to_thread(services.store.write_scores, job.id, training_round, piece.content)
    return piece.content
