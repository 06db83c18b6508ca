"""Gives a finished job's last or best model to an algorithm that goes on locally, as a script does after its loop."""

import asyncio
from typing import Final

from node.base.ml.ports import LearnerError
from node.base.types import Digest
from node.engine.exchange import Watch
from node.engine.training.models import Models
from node.engine.training.round_data import RunningRound
from node.engine.training.site import Rows
from node.engine.training.step import Services
from node.ledger.contracts.training import JobState, JobView

FINISH_S_MAX: Final = 3600
"""The job is over, so its program must not hold the data and a worker indefinitely."""


class Finisher:
    """Finishes each job once. If the daemon stops meanwhile, it does so again after the restart."""

    def __init__(self, services: Services, models: Models, rows: Rows) -> None:
        self._services = services
        self._models = models
        self._rows = rows
        self._running: set[Digest] = set()

    def is_running(self, job: Digest) -> bool:
        """Whether the job's worker is still needed."""
        return job in self._running

    def applies_to(self, job: JobView) -> bool:
        """Whether the job is done, and has a last step at this member."""
        org = self._services.org
        if job.state is not JobState.DONE or org not in job.terms.participants or job.is_left_out(org):
            return False
        try:
            return self._services.algorithm(job).has_finish
        except LearnerError:
            return False

    async def finish(self, job: JobView, running: RunningRound | None) -> None:
        """Run the last step unless it has run. A failure is only logged. `running` is the job's last round."""
        store = self._services.store
        self._running.add(job.id)
        try:
            if self._services.releases.is_purged(job.id) or await asyncio.to_thread(store.is_finished, job.id):
                return
            failure = ""
            try:
                async with asyncio.timeout(FINISH_S_MAX):
                    await self._run(job, running)
            except TimeoutError:
                failure = f"it was stopped after {FINISH_S_MAX // 60} minutes"
            except (LearnerError, OSError) as error:
                failure = str(error)
            if failure:
                self._services.log(f"{job.name}: the job is done, but its script did not finish here: {failure}")
            await asyncio.to_thread(store.write_finished, job.id, failure)
        finally:
            self._running.discard(job.id)

    async def _run(self, job: JobView, running: RunningRound | None) -> None:
        if (why := self._rows.why_not(job)) is not None:
            raise LearnerError(why)
        if (why := self._services.why_forbidden(job)) is not None:
            raise LearnerError(why)
        assert job.model is not None, "a job that is done has a model"
        watch = Watch(lambda peer: None, lambda detail: None, self._services.log)
        await self._models.store(job, job.training_round, job.model, running, watch)
        model = await self._models.load(job, job.training_round, job.model, watch)
        algorithm, data, number = self._services.algorithm(job), await self._rows.path(job.id), job.training_round
        if job.best is not None and await algorithm.ends_with_best(model.state, data):
            number = job.best.training_round
            model = await self._models.load(job, number, job.best.model, watch)
        await algorithm.finish(model.state, number, data)
