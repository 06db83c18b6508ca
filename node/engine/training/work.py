"""Runs the work items of a round: local training, fetching and summing updates, and computing the new model.

Each work item is one coroutine that returns its outcome, after syncing its files to disk. Heavy computation runs on
worker threads.
"""

import asyncio
import hashlib
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Protocol, TypeVar, assert_never

import numpy as np

from node.base.normalization import NormLayer
from node.base.ports import Clock, Entropy, Learner, LearnerError
from node.base.types import ZERO_DIGEST, Digest, OrgId
from node.core.averaging import (
    CommittedUpdate,
    FetchLeaves,
    FetchResult,
    FetchStatistics,
    MakeModel,
    Prepare,
    PrepareOutcome,
    Reduce,
    Result,
    SaltedStatistics,
    Train,
    TrainOutcome,
    Work,
    WorkOutcome,
    apply_sum,
    combine,
    encode_update,
    fill_up,
    flat,
    inputs_of,
    statistics_digest,
)
from node.core.averaging.integers import Float32s
from node.core.averaging.leaves import SEED_BYTES
from node.core.averaging.moments import added_values
from node.core.scheduling import retry_after_ms
from node.engine.exchange import CorruptSources, Fetcher, File, Piece, Search, Watch
from node.engine.training.egress import EgressPolicy
from node.engine.training.files import OwnUpdate, TrainingFiles, pack_update
from node.engine.training.heartbeat import Heartbeat
from node.engine.training.loading import Loader
from node.engine.training.pieces import LeavesPiece, ResultPiece, StatisticsPiece, model_bytes_max
from node.engine.training.requests import LeavesRequest, ModelRequest, ResultRequest
from node.engine.training.round_data import RunningRound
from node.engine.training.threads import to_thread_if_large
from node.ledger.contracts.training import JobView, TrainingRound
from node.ledger.contracts.training.types import EXPONENT_MIN
from node.ledger.contracts.training.weights import map_ranges

T = TypeVar("T")

POLL_S = 0.1
"""The polling interval of a waiting work item."""
REFUSED_MS = 1_000
"""How long all peers may refuse a sum, or leaves already reported missing, before the data counts as lost."""
DATA_WAIT_MS_MAX = 1_800_000
"""How long a round that would fail without this member waits for this member's data."""
QUIET_DEADLINES = 2
"""A learner that uses no CPU time for this many deadlines is considered hung, and heartbeats stop."""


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


@dataclass(frozen=True, slots=True)
class Task:
    """A work item, with the job and round as they were on the ledger when it started."""

    work: Work
    job: JobView
    record: TrainingRound
    running: RunningRound
    watch: Watch


class Worker:
    """Runs one member's work items."""

    def __init__(
        self,
        org: OrgId,
        learner: Learner,
        store: TrainingFiles,
        fetcher: Fetcher,
        clock: Clock,
        entropy: Entropy,
        rows: Rows,
        loader: Loader,
        on_trained: Callable[[int, float], None],
        on_notes: Callable[[Sequence[str]], None],
        on_data_error: Callable[[str], None],
        egress: EgressPolicy,
        log: Callable[[str], None],
    ) -> None:
        """Set up the worker with its callbacks.

        - `on_trained` receives the round and the loss after local training.
        - `on_notes` receives warnings derived from all members' statistics.
        - `on_data_error` receives the reason while the data is unreadable, and "" once it is readable again.
        - `log` receives the egress policy's messages.
        """
        self._org = org
        self._learner = learner
        self._store = store
        self._fetcher = fetcher
        self._clock = clock
        self._entropy = entropy
        self._rows = rows
        self._loader = loader
        self._on_data_error = on_data_error
        self._on_trained = on_trained
        self._on_notes = on_notes
        self._egress = egress
        self._log = log
        self._last_model: tuple[Digest, bytes, bytes] | None = None

    async def perform(self, task: Task, previous: RunningRound | None) -> WorkOutcome:
        """Run a work item to completion.

        `previous` is the previous round, if it is still running here. Raises `LearnerError`, `RuleError` and `OSError`.
        """
        match task.work:
            case Train(training_round=0):
                return await self._compute_statistics(task)
            case Train():
                return await self._train(task, previous)
            case FetchStatistics(owner):
                await self._fetch_statistics(task, owner)
            case Prepare(candidates):
                return await self._prepare(task, candidates)
            case FetchLeaves():
                await self._fetch_leaves(task, task.work)
            case Reduce():
                return await self._reduce(task, task.work)
            case FetchResult():
                await self._fetch_result(task, task.work)
            case MakeModel():
                return await self._make_model(task, previous)
            case _:
                assert_never(task.work)
        return None

    async def load_model(
        self, job: JobView, training_round: int, model: Digest, running: RunningRound | None, watch: Watch
    ) -> tuple[bytes, bytes]:
        """Return the preprocessing and parameters of a closed round's model, fetching the file if necessary.

        If that round is still `running` here, wait for its model as long as it makes progress.
        """
        if self._last_model is not None and self._last_model[0] == model:
            return self._last_model[1:]
        await self._wait_for_model(job, training_round, running, watch)
        file = await self.model_file(job, training_round, model, watch)
        preparation, parameters = await asyncio.to_thread(self._learner.open_model, file)
        self._last_model = (model, preparation, parameters)
        return preparation, parameters

    async def store_model(
        self, job: JobView, training_round: int, model: Digest, running: RunningRound | None, watch: Watch
    ) -> None:
        """Like `load_model`, but only ensure that the file is on disk."""
        await self._wait_for_model(job, training_round, running, watch)
        if await asyncio.to_thread(self._store.find_model, job.id, training_round, model) is None:
            await self.model_file(job, training_round, model, watch)

    def forget_model(self) -> None:
        """Free the cached model."""
        self._last_model = None

    async def _wait_for_model(
        self, job: JobView, training_round: int, running: RunningRound | None, watch: Watch
    ) -> None:
        deadline_ms = job.terms.progress_deadline_ms
        while running is not None and running.is_making_model(self._clock.now().mono_ms - deadline_ms):
            # The others are already in the next round, and would report this member late if it were silent.
            watch.waiting(f"computing the model of round {training_round}")
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await running.applied.wait()

    async def model_file(self, job: JobView, training_round: int, model: Digest, watch: Watch) -> bytes:
        """Read a closed round's model file, fetching it from peers if necessary. Raises `OSError`."""
        file = await asyncio.to_thread(self._store.model, job.id, training_round, model)
        if file is None:
            piece = File(ModelRequest(job.id, training_round, model), model, model_bytes_max(job.length))
            await self._fetch(job, piece, _ring(job.terms.participants, self._org), watch)
            file = piece.content
            await asyncio.to_thread(self._store.write_model, job.id, training_round, file)
        return file

    async def _base(self, task: Task, previous: RunningRound | None) -> tuple[bytes, bytes]:
        """The preprocessing and parameters that the round starts from. Raises `LearnerError`, `OSError`."""
        job, record = task.job, task.record
        preparation, base = await self.load_model(job, record.training_round - 1, record.base, previous, task.watch)
        moments = added_values(self._learner.pooled_layers(preparation))
        if len(base) != 4 * (job.length - moments):
            # Both numbers come from a quorum of the cohort, whose members may be malicious.
            raise LearnerError(f"the model has {len(base) // 4 + moments} values, but the ledger says {job.length}")
        return preparation, base

    def _require_permission(self, job: JobView) -> None:
        """Raise `LearnerError` if the rows may no longer be used, even if their statistics are already computed."""
        if (why := self._rows.why_not(job)) is not None:
            raise LearnerError(why)

    async def _compute_statistics(self, task: Task) -> TrainOutcome:
        self._require_permission(task.job)
        statistics = await asyncio.to_thread(self._store.statistics, task.job.id)
        if statistics is None:
            _, summary = await self._load(task, partial(self._learner.statistics, task.job.id, task.job.terms.recipe))
            statistics = SaltedStatistics(self._entropy.bytes(SEED_BYTES), summary.blob)
            await asyncio.to_thread(self._store.write_statistics, task.job.id, statistics)
        return TrainOutcome(statistics_digest(statistics), EXPONENT_MIN, 0)

    async def _train(self, task: Task, previous: RunningRound | None) -> TrainOutcome:
        job, record, round_data = task.job, task.record, task.running.data
        self._require_permission(job)
        if job.is_evaluating:
            return await self._evaluate(task, previous)
        stored = await asyncio.to_thread(self._store.update, job.id, record.training_round)
        if stored is not None and (stored.base, stored.exponent) == (record.base, record.exponent):
            update, own = stored, await asyncio.to_thread(CommittedUpdate, stored.values, stored.seed, job.leaf_values)
        else:
            self._egress.check_size(job.length)
            preparation, base = await self._base(task, previous)
            data, _ = await self._load(task, partial(self._learner.load, job.id, preparation))
            async with self._heartbeat("training", task) as beat:
                trained = await self._learner.train(job.id, preparation, data, record.training_round, base, beat.line)
            self._on_trained(record.training_round, trained.loss)
            if trained.judged is not None:
                await asyncio.to_thread(self._store.write_metrics, job.id, record.training_round - 1, trained.judged)
            seed = self._entropy.bytes(SEED_BYTES)
            pooled = self._learner.pooled_layers(preparation)
            update, own = await asyncio.to_thread(self._store_update, task, base, trained.parameters, seed, pooled)
        round_data.keep(own)
        self._prefetch_leaves(task)
        evaluation = (await asyncio.to_thread(self._store.metrics, job.id)).get(record.training_round - 1)
        return TrainOutcome(
            own.root, update.peak_exponent, update.clipped, None if evaluation is None else evaluation.told
        )

    async def _load(self, task: Task, load: Callable[[Path], Coroutine[object, object, T]]) -> tuple[Path, T]:
        """Have the learner read the job's data. Returns the file and the result of `load`."""
        until_ms = self._clock.now().mono_ms + DATA_WAIT_MS_MAX

        def must_wait() -> bool:
            """Whether too few others have committed, so that dropping this member could fail the job."""
            record = task.record if task.running.view is None else task.running.view.round
            is_needed = len(record.commitments) < task.job.terms.minimum and not task.job.is_evaluating
            return is_needed and self._clock.now().mono_ms < until_ms

        async with self._heartbeat("loading its data", task, must_wait):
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
                retry_ms = self._clock.now().mono_ms + retry_after_ms(failures)
                while must_wait() and self._clock.now().mono_ms < retry_ms:  # noqa: ASYNC110 no event marks a commit
                    await asyncio.sleep(POLL_S)
                if not must_wait():
                    raise
            else:
                if failures:
                    self._on_data_error("")
                return data

    def _heartbeat(self, line: str, task: Task, must_wait: Callable[[], bool] = lambda: False) -> Heartbeat:
        quiet_ms = QUIET_DEADLINES * task.job.terms.progress_deadline_ms
        return Heartbeat(
            line, task.watch, self._clock, partial(self._learner.worked_s, task.job.id), quiet_ms, must_wait
        )

    def _prefetch_leaves(self, task: Task) -> None:
        """Request this member's ranges early, assuming that everyone commits, so that peers can send them at once."""
        job, record = task.job, task.record
        candidates = [org for org in record.cohort if org not in record.dropped]
        for work in inputs_of(self._org, map_ranges(job.leaf_count, candidates), candidates):
            self._fetcher.ask_early(work.owner, _leaves_request(task, work))

    async def _evaluate(self, task: Task, previous: RunningRound | None) -> TrainOutcome:
        """Evaluate the final model. This round has no training, so there is no update to commit to."""
        preparation, model = await self._base(task, previous)
        data, _ = await self._load(task, partial(self._learner.load, task.job.id, preparation))
        async with self._heartbeat("evaluating the final model", task):
            evaluation = await self._learner.judge(task.job.id, preparation, data, model)
        if evaluation is None:
            return TrainOutcome(ZERO_DIGEST, EXPONENT_MIN, 0)
        await asyncio.to_thread(self._store.write_metrics, task.job.id, task.job.terms.rounds, evaluation)
        return TrainOutcome(ZERO_DIGEST, EXPONENT_MIN, 0, evaluation.told)

    def _store_update(
        self, task: Task, base: bytes, new: bytes, seed: bytes, pooled: Sequence[NormLayer]
    ) -> tuple[OwnUpdate, CommittedUpdate]:
        """Apply the egress policy, then quantize, commit to and store the update. Blocking. Raises `OSError`."""
        limited = self._egress.apply(base, new, self._log)
        toward_zero = self._egress.norm_max is not None
        update, own = _encode(task, base, limited, seed, toward_zero, pooled)
        self._store.write_update(task.job.id, update)
        return update, own

    async def _fetch(
        self, job: JobView, piece: Piece, holders: Sequence[OrgId], watch: Watch, refused_ms: int | None = None
    ) -> None:
        """Fetch a piece from the first holder that serves it. Raises `LearnerError` if all of them send corrupt
        data."""
        deadline_ms = job.terms.progress_deadline_ms
        search = Search(piece, lambda: holders, True, deadline_ms, refused_ms, watch)
        try:
            await self._fetcher.fetch(search)
        except CorruptSources as error:
            raise LearnerError(str(error)) from error

    async def _fetch_statistics(self, task: Task, owner: OrgId) -> None:
        piece = StatisticsPiece(task.job.id, owner, _root_of(task.record, owner))
        # Any member may relay statistics. Otherwise an owner that served only some peers, by crashing or on purpose,
        # could leave too few to drop it and too few to finish preparing.
        await self._fetch(task.job, piece, [owner, *_ring(task.record.cohort, self._org)], task.watch)
        assert piece.statistics is not None
        task.running.data.statistics[owner] = piece.statistics

    async def _prepare(self, task: Task, candidates: tuple[OrgId, ...]) -> PrepareOutcome:
        job, statistics = task.job, task.running.data.statistics
        own = await asyncio.to_thread(self._store.statistics, job.id)
        if own is not None:
            statistics[self._org] = own
        blobs = {org: statistics[org].blob for org in candidates if org in statistics}
        if len(blobs) < len(candidates):
            raise LearnerError("this member's statistics are missing from its disk")
        start = await self._initial_model(task)
        async with self._heartbeat("preparing", task):
            prepared = await self._learner.prepare(job.id, job.terms.recipe, blobs, start)
        self._on_notes(prepared.notes)
        file = await asyncio.to_thread(self._learner.model_file, prepared.preparation, prepared.initial)
        model = await asyncio.to_thread(self._store.write_model, job.id, 0, file)
        self._last_model = (model, prepared.preparation, prepared.initial)
        preparation = Digest(hashlib.sha256(prepared.preparation).digest())
        moments = added_values(self._learner.pooled_layers(prepared.preparation))
        return PrepareOutcome(preparation, model, prepared.length + moments)

    async def _initial_model(self, task: Task) -> bytes | None:
        """The initial model, if the recipe names one. It is fetched from the proposer first, then from the others."""
        job = task.job
        start = self._learner.start_of(job.terms.recipe)
        if start is None:
            return None
        digest, values = start
        file = await asyncio.to_thread(self._store.start, digest)
        if file is None:
            piece = File(ModelRequest(job.id, 0, digest), digest, model_bytes_max(values))
            holders = [job.proposer, *_ring(job.terms.participants, self._org)]
            await self._fetch(job, piece, holders, task.watch)
            file = piece.content
            await asyncio.to_thread(self._store.write_start, digest, file)
        return file

    async def _fetch_leaves(self, task: Task, work: FetchLeaves) -> None:
        job, record = task.job, task.record
        piece = LeavesPiece(_leaves_request(task, work), _root_of(record, work.owner), job.leaf_count, job.leaf_values)
        # An owner that another member has reported missing has already had its deadline.
        is_accused = any(complaint.member == work.owner for complaint in record.missing)
        await self._fetch(job, piece, [work.owner], task.watch, refused_ms=REFUSED_MS if is_accused else None)
        task.running.data.inputs[work.owner, work.start, work.stop] = piece.values

    async def _reduce(self, task: Task, work: Reduce) -> Digest:
        round_data = task.running.data
        if work.start == work.stop:
            return Result(np.zeros(0, dtype=np.int32)).root
        parts = [await round_data.part(owner, work.start, work.stop, self._org) for owner in work.contributors]
        weights = [task.job.weight(owner) for owner in work.contributors]
        async with Heartbeat("summing", task.watch, self._clock):
            size = sum(part.nbytes for part in parts)
            result = Result(await to_thread_if_large(size, combine, parts, weights), leaf=task.job.leaf_values)
            root = await to_thread_if_large(size, lambda: result.root)
        round_data.results[work.start, work.stop] = result
        for range_ in task.record.ranges:
            if range_.reducer != self._org and range_.start < range_.stop:
                self._fetcher.ask_early(range_.reducer, _result_request(task, range_.start, range_.stop))
        return root

    async def _fetch_result(self, task: Task, work: FetchResult) -> None:
        piece = ResultPiece(_result_request(task, work.start, work.stop), work.root, task.job.leaf_values)
        others = [org for org in _ring(task.record.cohort, self._org) if org not in (work.reducer, work.backup)]
        holders = [work.reducer, work.backup, *others]
        round_data = task.running.data

        def unobtainable(reason: str) -> None:
            round_data.lost.add((work.start, work.stop))
            task.watch.unobtainable(reason)

        watch = Watch(task.watch.arrived, task.watch.waiting, unobtainable)
        await self._fetch(task.job, piece, holders, watch, refused_ms=REFUSED_MS)
        round_data.results[work.start, work.stop] = piece.result
        round_data.lost.discard((work.start, work.stop))

    async def _make_model(self, task: Task, previous: RunningRound | None) -> Digest:
        job, record = task.job, task.record
        preparation, base = await self._base(task, previous)
        weight = sum(job.weight(org) for org in record.candidates)

        def make() -> tuple[bytes, Digest]:
            total = task.running.data.total(job.leaf_count, job.leaf_values)
            pooled = self._learner.pooled_layers(preparation)
            new = _bytes_of(
                apply_sum(flat(base), total, record.exponent, weight, job.leaf_width, job.leaf_values, pooled=pooled)
            )
            file = self._learner.model_file(preparation, new)
            return new, self._store.write_model(job.id, record.training_round, file)

        parameters, model = await asyncio.to_thread(make)
        self._last_model = (model, preparation, parameters)
        return model


def _encode(
    task: Task, base: bytes, new: bytes, seed: bytes, toward_zero: bool, pooled: Sequence[NormLayer]
) -> tuple[OwnUpdate, CommittedUpdate]:
    """Quantize an update and build its Merkle commitment. Returns the stored and in-memory forms."""
    record, width, leaf = task.record, task.job.leaf_width, task.job.leaf_values
    encoded = encode_update(flat(base), flat(new), record.exponent, width, leaf, toward_zero=toward_zero, pooled=pooled)
    fill_up(encoded.values, task.job.length, width, seed, leaf)
    on_disk = OwnUpdate(
        record.training_round,
        record.base,
        record.exponent,
        encoded.peak_exponent,
        encoded.clipped,
        seed,
        pack_update(encoded.values),
    )
    return on_disk, CommittedUpdate(encoded.values, seed, leaf)


def _leaves_request(task: Task, work: FetchLeaves) -> LeavesRequest:
    return LeavesRequest(task.job.id, task.record.training_round, work.owner, work.start, work.stop, work.start)


def _result_request(task: Task, start: int, stop: int) -> ResultRequest:
    return ResultRequest(task.job.id, task.record.training_round, start, stop, 0)


def _root_of(record: TrainingRound, owner: OrgId) -> Digest:
    return next(commitment.root for commitment in record.commitments if commitment.org == owner)


def _ring(orgs: tuple[OrgId, ...], org: OrgId) -> list[OrgId]:
    """The other members, starting after this one, so that not all members ask the same one first."""
    return [other for other in orgs if other > org] + [other for other in orgs if other < org]


def _bytes_of(values: Float32s) -> bytes:
    return values.astype("<f4", copy=False).tobytes()
