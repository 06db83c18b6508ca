"""Decides which model files are on disk: fetches job results, restores deleted models, and prunes old files."""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.types import Digest
from node.core.averaging.round_plan import has_left
from node.engine.exchange import Watch
from node.engine.training.access import is_intermediate
from node.engine.training.consent import PURGED
from node.engine.training.files import disk_pause_s
from node.engine.training.footprint import declared_bytes
from node.engine.training.models import Model, Models
from node.engine.training.round_data import RunningRound
from node.engine.training.short_ids import full_ids, owns_files
from node.engine.training.step import Services
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobState, JobView
from node.ledger.contracts.training import job as read_job
from node.ledger.contracts.training import training_round as round_record

SELECTION_DELAY: Final = 3
"""With pooled scores, the ledger may learn this many rounds after a model that it is the best."""


class ModelRetention:
    """Fetches and prunes one member's model files."""

    def __init__(self, services: Services, models: Models) -> None:
        self._org = services.org
        self._state = services.state
        self._store = services.store
        self._releases = services.releases
        self._log = services.log
        self._algorithm = services.algorithm
        self._models = models

    async def restore(self, job: JobView, training_round: int, model: Digest) -> Path:
        """Fetch a round's model unless it is on disk. Raises `LearnerError` if no peer has it, and `OSError`."""
        if self._releases.is_purged(job.id):
            raise LearnerError(PURGED)
        if is_intermediate(job, training_round):
            raise LearnerError("this job has only one model, which exists once the job is done")
        record = round_record(view(self._state, CONTRACT), job.id, training_round)
        if has_left(job, record, self._org) and not self._store.path(job.id, training_round).exists():
            raise LearnerError(
                Message.of(
                    "this member left the job before round {training_round} ended, so it does not get that model; for "
                    "the rounds that it has, run: {lepton model list} {id}",
                    training_round=training_round,
                    id=job.id.hex()[:16],
                )
            )
        load = partial(self._models.load, job, training_round, model)
        loaded = await _unless_unobtainable(load, f"the model of training round {training_round}")
        await self._fetch_optimizer(job, training_round, model, loaded)
        return self._store.path(job.id, training_round)

    async def _fetch_optimizer(self, job: JobView, training_round: int, digest: Digest, model: Model | None) -> None:
        """Try to get the server optimizer's state for the job's result, which only `lepton job continue` needs.

        Only with the `model` at hand is an existing file verified, and replaced if it is damaged.
        """
        is_result = job.result is not None and job.result.training_round == training_round
        path = self._store.optimizer_path(job.id, training_round)
        if job.options.server_optimizer is None or not is_result:
            return
        if model is None and await asyncio.to_thread(path.exists):
            return
        try:
            model = model or await self._models.load(job, training_round, digest, Watch())
            await _unless_unobtainable(partial(self._models.optimizer, job, training_round, model), "it")
        except (LearnerError, OSError) as error:
            self._log(f"cannot store the server optimizer's state of round {training_round}: {error}")

    async def fetch_result(
        self, job: JobView, training_round: int, model: Digest, running: Callable[[], RunningRound | None]
    ) -> None:
        """Store a finished job's result unless the operator removed or purged it. Disk errors are retried.

        `running` returns the model's round while it is still running here.
        """
        if self._releases.is_purged(job.id) or await asyncio.to_thread(self._store.is_removed, job.id, training_round):
            return
        watch = Watch(lambda peer: None, lambda detail: None, self._log)
        for attempt in count(1):
            try:
                await self._models.store(job, training_round, model, running(), watch)
                await self._fetch_optimizer(job, training_round, model, None)
                return
            except (LearnerError, OSError) as error:
                self._log(f"cannot store the model of round {training_round}: {error}")
                if isinstance(error, LearnerError):
                    return
            await asyncio.sleep(disk_pause_s(attempt))

    def ended_exact_jobs(self) -> list[JobView]:
        """The exact jobs that have ended, but still have encrypted files: this member was down at the time."""
        ids = (id_ for short_id in self._store.jobs_with_inputs() for id_ in full_ids(self._state, short_id))
        jobs = filter(None, (read_job(view(self._state, CONTRACT), id_) for id_ in ids))
        return [job for job in jobs if job.exact and not job.active and job.state is not JobState.PROPOSED]

    async def prune(self, job: JobView, training_round: int) -> None:
        """Delete the files that are obsolete once this round has opened, or the job has ended with the previous one."""
        best = None if job.best is None else job.best.training_round
        if job.study is not None and not owns_files(self._org, job):
            return
        try:
            if job.is_left_out(self._org):
                # It gets no newer models to replace those that it has.
                await asyncio.to_thread(self._store.forget_inputs, job.id, training_round if job.active else None)
                return
            # This overrides the operator's limit.
            needed = 2 if job.active and self._algorithm(job).uses_previous_state else 1
            if job.is_pooled and job.active:
                needed = SELECTION_DELAY
            elif job.is_pooled:
                await asyncio.to_thread(self._store.path(job.id, job.summed_rounds).unlink, missing_ok=True)
            await asyncio.to_thread(
                self._store.forget,
                job.id,
                training_round,
                best,
                ended=not job.active,
                needed=needed,
                model_bytes=declared_bytes(job),
            )
        except (LearnerError, OSError) as error:
            self._log(f"cannot delete old training files: {error}")


async def _unless_unobtainable[T](fetch: Callable[[Watch], Coroutine[object, object, T]], what: str) -> T:
    """Raises `LearnerError` instead of waiting for a peer that has the file."""
    failure = asyncio.get_running_loop().create_future()

    def unobtainable(reason: str) -> None:
        if not failure.done():
            failure.set_result(reason)

    fetching = asyncio.create_task(fetch(Watch(unobtainable=unobtainable)))
    try:
        await asyncio.wait({fetching, failure}, return_when=asyncio.FIRST_COMPLETED)
        if not fetching.done():
            raise LearnerError(f"no participant has {what}: {failure.result()}")
        return await fetching
    finally:
        fetching.cancel()
        failure.cancel()
