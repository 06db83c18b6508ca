"""Round 0, once the statistics are committed: fetches them, and derives the preprocessing and the initial model."""

import asyncio
import hashlib
from collections.abc import Callable, Sequence

from node.base.types import Digest, OrgId
from node.core.averaging import (
    PrepareOutcome,
)
from node.core.averaging.moments import added_values
from node.engine.training.files import Derived
from node.engine.training.models import Model, Models
from node.engine.training.pieces import StatisticsPiece
from node.engine.training.starts import StartFiles
from node.engine.training.task import Member, Task, root_of
from node.ml.ports import LearnerError


class Preparation:
    """Runs `FetchStatistics` and `Prepare`. All methods may raise `LearnerError` and `OSError`."""

    def __init__(
        self, member: Member, models: Models, starts: StartFiles, on_notes: Callable[[Sequence[str]], None]
    ) -> None:
        """`on_notes` receives warnings derived from all members' statistics."""
        self._member = member
        self._models = models
        self._starts = starts
        self._on_notes = on_notes

    async def fetch_statistics(self, task: Task, owner: OrgId) -> None:
        """Fetch a candidate's statistics and verify them against its commitment."""
        piece = StatisticsPiece(task.job.id, owner, root_of(task.record, owner))
        # Any member may relay statistics. Otherwise an owner that served only some peers, by crashing or on purpose,
        # could leave too few to drop it and too few to finish preparing.
        await self._member.fetch(task.job, piece, [owner, *self._member.others(task.record.cohort)], task.watch)
        assert piece.statistics is not None
        task.running.data.statistics[owner] = piece.statistics

    async def prepare(self, task: Task, candidates: tuple[OrgId, ...]) -> PrepareOutcome:
        """Combine the candidates' statistics, and store the initial model."""
        job, statistics = task.job, task.running.data.statistics
        own = await asyncio.to_thread(self._member.store.statistics, job.id)
        if own is not None:
            statistics[self._member.org] = own
        blobs = {org: statistics[org].blob for org in candidates if org in statistics}
        if len(blobs) < len(candidates):
            raise LearnerError("this member's statistics are missing from its disk")
        start = await self._starts.wait_for(job, task.watch)
        async with self._member.heartbeat("preparing", task):
            prepared = await self._member.learner.prepare(job.id, job.terms.recipe, blobs, start)
        self._on_notes(prepared.notes)
        file = await asyncio.to_thread(self._member.learner.model_file, prepared.preparation, prepared.initial)
        model = await asyncio.to_thread(self._member.store.write_model, job.id, 0, file)
        header = file[: len(file) - len(prepared.initial)]
        self._models.latest = Model(model, prepared.preparation, header, prepared.initial)
        preparation = Digest(hashlib.sha256(prepared.preparation).digest())
        await asyncio.to_thread(self._member.store.write_derived, job.id, Derived(candidates, preparation, model))
        moments = added_values(self._member.learner.pooled_layers(prepared.preparation))
        return PrepareOutcome(preparation, model, prepared.length + moments)
