"""Provides the models of closed rounds: from memory, from disk, or from other participants.

A quorum of the participants chooses each model file, so it is checked against the approved job before it is stored or
used. In an exact job, that is not enough: a member uses only the states that it computed itself, and keeps them
encrypted. Only the last one becomes a model file.
"""

import asyncio
import hashlib
from collections.abc import Callable, Container
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from node.base.buffers.mapped import read_or_map
from node.base.buffers.storage import stays_on_disk
from node.base.buffers.views import Buffer
from node.base.ml.ports import LearnerError
from node.base.types import Digest
from node.core.averaging.round_plan import LOST_RULE
from node.core.averaging.sum import Layout, RuleError
from node.engine.exchange import File, Watch
from node.engine.training.access import is_intermediate
from node.engine.training.algorithms.interface import Algorithm, State
from node.engine.training.file_drafts import FileDrafts, PendingWrite
from node.engine.training.files import file_digest
from node.engine.training.heartbeat import Heartbeat
from node.engine.training.optimizer_states import stored_state
from node.engine.training.pooled_scores import stored_scores
from node.engine.training.requests import ModelRequest
from node.engine.training.round_data import RunningRound
from node.engine.training.starts import start_path
from node.engine.training.step import Services, Step, model_download
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobView, TrainingRound
from node.ledger.contracts.training import training_round as round_record

POLL_S = 0.1


class LeaveError(LearnerError):
    """This member must leave an exact job. It publishes only `rule`."""

    def __init__(self, reason: str, rule: str) -> None:
        super().__init__(reason)
        self.rule = rule


@dataclass(frozen=True, slots=True)
class Model:
    """A round's state in memory, with the digest of its file."""

    digest: Digest
    state: State
    checked_as: tuple[bytes, int]
    """See `_role`."""
    write: PendingWrite | None = None
    """None if the file was synced before this object existed. Otherwise, await it before reporting the digest."""


class Models:
    """Caches each job's latest model. All methods may raise `LearnerError` and `OSError`."""

    def __init__(self, services: Services, on_rejected: Callable[[JobView, str], None]) -> None:
        """`on_rejected` receives the reason when a job's participants have agreed on a model that it cannot have."""
        self._services = services
        self._on_rejected = on_rejected
        self.latest: dict[Digest, Model] = {}
        """A checked model, by job. In another job, it would be lent to anyone who names its digest."""
        self._interrupted: dict[Digest, File] = {}
        """Each job's last cancelled download. A member that rejoins a paused round needs the same model again."""

    def keep_only(self, jobs: Container[Digest]) -> None:
        """Free the models of all other jobs."""
        self.latest = {job: model for job, model in self.latest.items() if job in jobs}
        self._interrupted = {job: file for job, file in self._interrupted.items() if job in jobs}

    async def base(self, step: Step, previous: RunningRound | None) -> tuple[Model, Layout]:
        """The model that the step's round starts from, and the layout of its updates.

        If the `previous` round is still running here, wait for its model as long as it makes progress.
        """
        job, record = step.job, step.record
        if not self.has_base(job, record):
            await self._wait_for_model(job, record.training_round - 1, previous, step.watch)
        if not self.has_base(job, record):
            self.latest.pop(job.id, None)
            loaded = await self.load(job, record.training_round - 1, record.base, step.watch)
            self.latest[job.id] = await self._with_scores(job, record.training_round - 1, loaded, step.watch)
        model = self.latest[job.id]
        return model, self._services.algorithm(job).layout(model.state)

    async def _with_scores(self, job: JobView, training_round: int, model: Model, watch: Watch) -> Model:
        if (digest := model.state.scores_digest) is None:
            return model
        scores = await stored_scores(self._services, job, training_round, digest, watch)
        return replace(model, state=replace(model.state, scores=scores))

    def has_base(self, job: JobView, record: TrainingRound) -> bool:
        """Whether `latest` has the model that the round starts from."""
        model = self.latest.get(job.id)
        if model is None or (model.write and model.write.has_failed):
            return False
        return (model.digest, model.checked_as) == (record.base, _role(job, record.training_round - 1))

    async def history(self, step: Step, base: Model) -> Path | None:
        """What `advance` needs of earlier rounds: the server optimizer's state, or the model before the base."""
        number = step.record.training_round - 1
        if base.state.optimizer_digest is not None:
            return await self.optimizer(step.job, number, base, step.watch)
        if (earlier := self._model_before_base(step)) is None:
            return None
        await self.store(step.job, number - 1, earlier, None, step.watch)
        return self._services.store.path(step.job.id, number - 1)

    async def has_history(self, step: Step, base: Model) -> bool:
        """Whether `history` needs no download."""
        store, number = self._services.store, step.record.training_round - 1
        if (digest := base.state.optimizer_digest) is not None:
            path = store.optimizer_path(step.job.id, number)
        elif (digest := self._model_before_base(step)) is not None:
            path = store.path(step.job.id, number - 1)
        else:
            return True
        return await asyncio.to_thread(store.size_of, path, digest) is not None

    def _model_before_base(self, step: Step) -> Digest | None:
        number = step.record.training_round - 1
        if number == 0 or not self._services.algorithm(step.job).uses_previous_state:
            return None
        record = round_record(view(self._services.state, CONTRACT), step.job.id, number)
        assert record is not None, "the ledger keeps every round"
        return record.base

    async def optimizer(self, job: JobView, training_round: int, model: Model, watch: Watch) -> Path | None:
        """Ensure that the server optimizer's state is on disk, if the round's model names one."""
        if (digest := model.state.optimizer_digest) is None:
            return None
        return await stored_state(self._services, job, training_round, digest, len(model.state.body) // 4, watch)

    async def store(
        self, job: JobView, training_round: int, model: Digest, running: RunningRound | None, watch: Watch
    ) -> None:
        """Ensure that a closed round's model is on disk. `running` is that round, if it is still running here."""
        await self._wait_for_model(job, training_round, running, watch)
        if await asyncio.to_thread(self._services.store.find_model, job.id, training_round, model) is None:
            await self.load(job, training_round, model, watch)

    async def _wait_for_model(
        self, job: JobView, training_round: int, running: RunningRound | None, watch: Watch
    ) -> None:
        deadline_ms = job.terms.progress_deadline_ms
        while running is not None and running.is_making_model(self._services.clock.now().mono_ms - deadline_ms):
            # The others are already in the next round, and would report this member late if it were silent.
            watch.waiting(f"computing the model of round {training_round}")
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await running.applied.wait()

    async def load(self, job: JobView, training_round: int, digest: Digest, watch: Watch) -> Model:
        """Read and check a closed round's model, fetching it from peers if necessary."""
        store, algorithm = self._services.store, self._services.algorithm(job)
        if is_intermediate(job, training_round):
            return await asyncio.to_thread(self._own_state, algorithm, training_round, digest)
        async with Heartbeat("loading the model", watch, self._services.clock):
            stored = await asyncio.to_thread(store.model, job.id, training_round, digest)
        file = await self._download(algorithm, training_round, digest, watch) if stored is None else stored
        async with Heartbeat("loading the model", watch, self._services.clock):
            model = await self._checked(algorithm, training_round, digest, file)
            if stored is None:
                await self._services.releases.claim_files(job)
                await asyncio.to_thread(store.write_model, job.id, training_round, [file])
        return model

    async def _download(self, algorithm: Algorithm, training_round: int, digest: Digest, watch: Watch) -> Buffer:
        job = algorithm.job
        piece = self._interrupted.pop(job.id, None)
        if piece is None or piece.request_of_all != ModelRequest(job.id, training_round, digest):
            piece = model_download(job, training_round, digest, algorithm.state_bytes_max, self._services.store.models)
        try:
            await self._services.fetch(job, piece, self._services.others(job.terms.participants), watch)
        except asyncio.CancelledError:
            if job.active:
                self._interrupted[job.id] = piece
            raise
        return piece.view

    async def _checked(self, algorithm: Algorithm, training_round: int, digest: Digest, file: Buffer) -> Model:
        job = algorithm.job
        first = round_record(view(self._services.state, CONTRACT), job.id, 0)
        assert first is not None, "the ledger keeps every round"
        try:
            state = await asyncio.to_thread(self._open, algorithm, first, file)
        except (LearnerError, RuleError) as error:
            why = (
                f"Rejected the model that the participants agreed on in round {training_round}: "
                f"{str(error).rstrip('.')}. Some of them may run modified software; do not trust this job's results."
            )
            self._on_rejected(job, why)
            raise LearnerError(why) from error
        return Model(digest, state, _role(job, training_round))

    def _own_state(self, algorithm: Algorithm, training_round: int, digest: Digest) -> Model:
        """Whoever chose the state would choose what this member computes from its rows. Blocking."""
        file = self._services.store.state(algorithm.job.id, training_round)
        role = _role(algorithm.job, training_round)
        if file is not None and file_digest(file) == digest:
            return Model(digest, algorithm.open(file), role)
        if file is not None and algorithm.body_is_start_file:
            with suppress(FileNotFoundError):
                start = read_or_map(start_path(self._services.store.models, algorithm.job.id))
                if file_digest(file, start) == digest:
                    return Model(digest, replace(algorithm.open(file), body=start), role)
        why = f"This member has no state of its own that matches the ledger's after round {training_round}."
        raise LeaveError(why, LOST_RULE)

    def _open(self, algorithm: Algorithm, first: TrainingRound, file: Buffer) -> State:
        """Parse and check a model file. `first` is the record of round 0. Blocking."""
        job, state = algorithm.job, algorithm.open(file)
        if hashlib.sha256(state.preprocessing).digest() != job.preparation:
            raise LearnerError("its preprocessing is not the one that the job started with")
        own, agreed = self._services.store.derived(job.id), (job.preparation, first.model)
        if own is not None and own.candidates == first.candidates and (own.preprocessing, own.model) != agreed:
            raise LearnerError("this member derived another initial model from the same statistics")
        return state

    def write(self, job: JobView, training_round: int, state: State) -> Model:
        """Store and sync a state that this member has computed. Blocking."""
        store = self._services.store
        if stays_on_disk(len(state.body)) and state.ending is None and self._services.algorithm(job).body_is_start_file:
            # The body is the start file, which is kept until the job ends. Only the header's salt is secret.
            store.write_state(job.id, training_round, [state.header])
            return Model(file_digest(state.header, state.body), state, _role(job, training_round))
        write = store.write_state if job.exact and state.ending is None else store.write_model
        if state.optimizer is not None:
            store.write_optimizer(job.id, training_round, state.optimizer)
        if state.scores is not None:
            store.write_scores(job.id, training_round, state.scores)
        digest = write(job.id, training_round, [state.header, state.body])
        return Model(digest, replace(state, optimizer=None), _role(job, training_round))

    def publish(self, step: Step, state: State, drafts: FileDrafts) -> Model:
        """Store the result of the step's round. A large model may still be on its way to the disk. Blocking."""
        job, number = step.job, step.record.training_round
        if not drafts.has_files:
            return self.write(job, number, state)
        assert not job.exact, "the states of an exact job must be encrypted"
        with drafts.discarded_on_error():
            if state.scores is not None:
                self._services.store.write_scores(job.id, number, state.scores)
            pending = drafts.publish(step.watch.progress)
        return Model(pending.digest, replace(state, optimizer=None), _role(job, number), pending)


def _role(job: JobView, training_round: int) -> tuple[bytes, int]:
    """What a cached model is valid for. A forged snapshot could show its digest with another recipe or round."""
    return job.terms.recipe, training_round if job.exact else 0
