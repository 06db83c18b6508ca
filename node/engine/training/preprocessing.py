"""Round 0, once the statistics are committed: fetches them, and derives the preprocessing and the initial model."""

import asyncio
import hashlib

from node.base.ml.ports import LearnerError
from node.base.types import Digest, OrgId
from node.core.averaging import PrepareOutcome
from node.engine.training.algorithms.script_sums import ScriptSums
from node.engine.training.chained import ChainedSums
from node.engine.training.files import Derived
from node.engine.training.initial_sums import InitialSums
from node.engine.training.models import Models
from node.engine.training.pieces import StatisticsPiece
from node.engine.training.report import Report
from node.engine.training.starts import StartFiles
from node.engine.training.step import Services, Step, root_of


class Preprocessor:
    """Runs `FetchStatistics` and `Prepare`. All methods may raise `LearnerError` and `OSError`."""

    def __init__(
        self, services: Services, models: Models, starts: StartFiles, report: Report, chained: ChainedSums
    ) -> None:
        self._chained = chained
        self._services = services
        self._models = models
        self._starts = starts
        self._report = report

    async def fetch_statistics(self, step: Step, owner: OrgId) -> None:
        """Fetch a candidate's statistics and verify them against its commitment."""
        piece = StatisticsPiece(step.job.id, owner, root_of(step.record, owner))
        # Any member may relay statistics. Otherwise an owner that served only some peers, by crashing or on purpose,
        # could leave too few to drop it and too few to finish preparing.
        await self._services.fetch(step.job, piece, [owner, *self._services.others(step.record.cohort)], step.watch)
        assert piece.statistics is not None
        step.running.data.statistics[owner] = piece.statistics

    async def prepare(self, step: Step, candidates: tuple[OrgId, ...]) -> PrepareOutcome:
        """Combine the candidates' statistics, and store the initial model."""
        job, statistics = step.job, step.running.data.statistics
        own = await asyncio.to_thread(self._services.store.statistics, job.id)
        if own is not None:
            statistics[self._services.org] = own
        blobs = {org: statistics[org].blob for org in candidates if org in statistics}
        if len(blobs) < len(candidates):
            raise LearnerError("this member's statistics are missing from its disk")
        start = await self._starts.wait_for(job, step.watch)
        algorithm = await self._services.checked_algorithm(job)
        sums = await asyncio.to_thread(ScriptSums.of, job, self._services.learner, start)
        totals = None if sums is None else sums.totals(await InitialSums.of(self._chained, sums).totals_file(step))
        async with self._services.making_model("preparing", step):
            initial = await algorithm.initial(blobs, start)
            if totals is not None:
                initial = await asyncio.to_thread(algorithm.with_totals, initial, totals)
            self._report.of(job).on_notes(initial.notes)
            model = self._models.latest[job.id] = await asyncio.to_thread(self._models.write, job, 0, initial.state)
        preprocessing = Digest(hashlib.sha256(initial.state.preprocessing).digest())
        if not job.exact:
            derived = Derived(candidates, preprocessing, model.digest)
            await asyncio.to_thread(self._services.store.write_derived, job.id, derived)
        return PrepareOutcome(preprocessing, model.digest, initial.length)
