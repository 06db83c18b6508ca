"""Local training: has the learner train on this member's data, then encodes and stores the update."""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Protocol, TypeVar, cast

from node.base.types import ZERO_DIGEST, Digest
from node.core.averaging import (
    Layout,
    SaltedStatistics,
    TrainOutcome,
    encode_update,
    flat,
    inputs_of,
    statistics_digest,
)
from node.core.averaging.leaves import SEED_BYTES
from node.core.scheduling import retry_after_ms
from node.engine.training.loading import Loader
from node.engine.training.models import Model, Models
from node.engine.training.round_data import OwnInput, RunningRound
from node.engine.training.secure import SecureAggregation
from node.engine.training.task import Member, Task, leaves_request
from node.engine.training.threads import to_thread_if_large
from node.engine.training.updates import OwnUpdate
from node.ledger.contracts.training import JobView, plan_ranges
from node.ledger.contracts.training.aggregation import BILLION
from node.ledger.contracts.training.types import EXPONENT_MIN
from node.ml.ports import LearnerError
from node.ml.precision import precision_notes, precision_report
from node.ml.selection import published_steps

T = TypeVar("T")

POLL_S = 0.1
DATA_WAIT_MS_MAX = 1_800_000
"""How long a round that would fail without this member waits for this member's data."""


class Rows(Protocol):
    """The training data that the operator chose for each job when approving it."""

    def why_not(self, job: JobView) -> str | None:
        """Why the data may not be used now; None if it may."""
        ...

    async def path(self, job: Digest) -> Path:
        """The file for the learner. Raises `LearnerError`, `OSError`."""
        ...

    async def release(self, job: Digest) -> None:
        """The data is no longer needed."""
        ...


class Trainer:
    """Runs `Train`."""

    def __init__(
        self,
        member: Member,
        models: Models,
        secure: SecureAggregation,
        rows: Rows,
        loader: Loader,
        on_trained: Callable[[int, float], None],
        on_data_error: Callable[[str], None],
    ) -> None:
        """Set up the trainer with its callbacks.

        - `on_trained` receives the round and the loss after local training.
        - `on_data_error` receives the reason while the data is unreadable, and "" once it is readable again.
        """
        self._member = member
        self._models = models
        self._secure = secure
        self._rows = rows
        self._loader = loader
        self._on_trained = on_trained
        self._on_data_error = on_data_error
        self._noted_job: Digest | None = None
        self._notes: tuple[str, ...] = ()

    def notes(self, job: Digest | None) -> tuple[str, ...]:
        """Warnings about the job's latest update that did not fit its `max_update`. They never leave this member."""
        return self._notes if job == self._noted_job else ()

    async def train(self, task: Task, previous: RunningRound | None) -> TrainOutcome:
        """Produce what this member commits to in the task's round. Raises `LearnerError`, `RuleError` and `OSError`."""
        job, record, store = task.job, task.record, self._member.store
        # The permission may have ended even though the statistics or the update are already on disk.
        if (why := self._rows.why_not(job)) is not None:
            raise LearnerError(why)
        self._member.egress.check_job(job)
        if record.training_round == 0:
            return await self._compute_statistics(task)
        if job.is_evaluating:
            return await self._evaluate(task, previous)
        if job.aggregation.secure:
            await self._secure.require_key(job)
        own = await asyncio.to_thread(store.update, job.id, record.training_round, job.leaf_values)
        if own is None or (own.base, own.exponent) != (record.base, record.exponent):
            own = await self._train(task, previous)
        encoded = own.encoded
        task.running.data.keep(OwnInput(record.base, encoded.update.root), encoded.update)
        shares = await self._secure.deal(task, encoded.update.seed) if job.aggregation.secure else None
        self._prefetch_leaves(task)
        evaluation = (await asyncio.to_thread(store.metrics, job.id)).get(record.training_round - 1)
        metric = published_steps(evaluation, job.terms.recipe, job.protocol)
        if job.aggregation.max_update_billionths:
            # The peak and the clip count describe this one update, which secure and private jobs protect.
            return TrainOutcome(encoded.update.root, EXPONENT_MIN, 0, metric, shares)
        return TrainOutcome(encoded.update.root, encoded.peak_exponent, encoded.clipped, metric)

    async def _compute_statistics(self, task: Task) -> TrainOutcome:
        statistics = await asyncio.to_thread(self._member.store.statistics, task.job.id)
        if statistics is None:
            _, summary = await self._load(
                task, partial(self._member.learner.statistics, task.job.id, task.job.terms.recipe)
            )
            statistics = SaltedStatistics(self._member.entropy.bytes(SEED_BYTES), summary.blob)
            await asyncio.to_thread(self._member.store.write_statistics, task.job.id, statistics)
        else:
            # Releases before 0.4.0 stored whatever the worker returned.
            await asyncio.to_thread(self._member.learner.check_statistics, task.job.terms.recipe, statistics.blob)
        root = statistics_digest(statistics)
        task.running.data.keep(OwnInput(task.record.base, root))
        return TrainOutcome(root, EXPONENT_MIN, 0)

    async def _train(self, task: Task, previous: RunningRound | None) -> OwnUpdate:
        job, number, learner = task.job, task.record.training_round, self._member.learner
        base, layout = await self._models.base(task, previous)
        data, _ = await self._load(task, partial(learner.load, job.id, base.preparation))
        async with self._member.heartbeat("training", task) as beat:
            parameters = cast("bytes", base.parameters)
            trained = await learner.train(job.id, base.preparation, data, number, parameters, beat.line)
        self._on_trained(number, trained.loss)
        await asyncio.to_thread(self._member.store.append_loss, job.id, number, trained.loss)
        if trained.judged is not None:
            await asyncio.to_thread(self._member.store.write_metrics, job.id, number - 1, trained.judged)
        seed = self._member.entropy.bytes(SEED_BYTES)
        own = await asyncio.to_thread(self._store_update, task, layout, parameters, trained.parameters, seed)
        if job.aggregation.max_update_billionths:
            await self._check_precision(task, base, layout, trained.parameters)
        return own

    async def _check_precision(self, task: Task, base: Model, layout: Layout, new: bytes) -> None:
        max_update = task.job.aggregation.max_update_billionths / BILLION
        tensors = self._member.learner.tensors(base.preparation)
        report = await to_thread_if_large(
            len(new), precision_report, flat(base.parameters), flat(new), tensors, max_update, layout.pooled
        )
        if not report:
            return
        self._notes = tuple(
            f"Round {task.record.training_round}: {note}" for note in precision_notes(report, max_update)
        )
        if self._noted_job != task.job.id:
            self._noted_job = task.job.id
            for note in self._notes:
                self._member.log(note)

    def _store_update(self, task: Task, layout: Layout, base: bytes, new: bytes, seed: bytes) -> OwnUpdate:
        """Apply the egress policy, then encode and store the update. Blocking."""
        record, egress = task.record, self._member.egress
        limited = flat(egress.apply(base, new, self._member.log))
        masker = self._secure.masker(task, seed) if task.job.aggregation.secure else None
        encoded = encode_update(
            layout, flat(base), limited, record.exponent, seed, toward_zero=egress.norm_max is not None, masker=masker
        )
        own = OwnUpdate(record.base, record.exponent, encoded)
        self._member.store.write_update(task.job.id, record.training_round, own)
        return own

    async def _evaluate(self, task: Task, previous: RunningRound | None) -> TrainOutcome:
        """Evaluate the final model. This round has no training, so there is no update to commit to."""
        job, learner = task.job, self._member.learner
        model, _ = await self._models.base(task, previous)
        data, _ = await self._load(task, partial(learner.load, job.id, model.preparation))
        async with self._member.heartbeat("evaluating the final model", task):
            evaluation = await learner.judge(job.id, model.preparation, data, cast("bytes", model.parameters))
        if evaluation is not None:
            await asyncio.to_thread(self._member.store.write_metrics, job.id, job.terms.rounds, evaluation)
        return TrainOutcome(ZERO_DIGEST, EXPONENT_MIN, 0, published_steps(evaluation, job.terms.recipe, job.protocol))

    async def _load(self, task: Task, load: Callable[[Path], Coroutine[object, object, T]]) -> tuple[Path, T]:
        """Have the learner read the job's data. Returns the file and the result of `load`."""
        until_ms = self._member.clock.now().mono_ms + DATA_WAIT_MS_MAX

        def must_wait() -> bool:
            """Whether too few others have committed, so that dropping this member could fail the job."""
            record = task.record if task.running.view is None else task.running.view.round
            is_needed = len(record.commitments) < task.job.terms.minimum and not task.job.is_evaluating
            return is_needed and self._member.clock.now().mono_ms < until_ms

        async with self._member.heartbeat("loading its data", task, must_wait):
            data = await self._data_file(task, must_wait)
            return data, await self._loader.run(task.job.id, partial(load, data))

    async def _data_file(self, task: Task, must_wait: Callable[[], bool]) -> Path:
        """The job's data file, retried with a back-off while the round must wait for it. Raises `LearnerError`."""
        failures = 0
        while True:
            try:
                data = await self._rows.path(task.job.id)
            except LearnerError as error:
                failures += 1
                self._on_data_error(str(error))
                retry_ms = self._member.clock.now().mono_ms + retry_after_ms(failures)
                while must_wait() and self._member.clock.now().mono_ms < retry_ms:  # noqa: ASYNC110 no event marks a commit
                    await asyncio.sleep(POLL_S)
                if not must_wait():
                    raise
            else:
                if failures:
                    self._on_data_error("")
                return data

    def _prefetch_leaves(self, task: Task) -> None:
        """Request this member's ranges early, assuming that everyone commits, so that peers can send them at once."""
        job, record = task.job, task.record
        candidates = [org for org in record.cohort if org not in record.dropped]
        for work in inputs_of(self._member.org, plan_ranges(job.leaf_count, candidates, job.aggregation), candidates):
            self._member.fetcher.ask_early(work.owner, leaves_request(task, work))
