"""Provides the models of closed rounds: from memory, from disk, or from other participants.

A quorum of the participants chooses each model file, so it is checked against the approved job before it is stored or
used.
"""

import asyncio
import hashlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from node.base.types import Digest
from node.core.averaging import (
    Layout,
)
from node.core.averaging.integers import Buffer
from node.engine.exchange import File, Watch
from node.engine.training.pieces import model_bytes_max
from node.engine.training.requests import ModelRequest
from node.engine.training.round_data import RunningRound
from node.engine.training.task import Member, Task
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobView, TrainingRound
from node.ledger.contracts.training import training_round as round_record
from node.ml.ports import LearnerError

POLL_S = 0.1


@dataclass(frozen=True, slots=True)
class Model:
    """A model file in memory."""

    digest: Digest
    preparation: bytes
    header: bytes
    """The file up to its parameters. It is the same for all models of a job."""
    parameters: Buffer


class Models:
    """Caches the latest model. All methods may raise `LearnerError` and `OSError`."""

    def __init__(self, member: Member, on_rejected: Callable[[JobView, str], None]) -> None:
        """`on_rejected` receives the reason when a job's participants have agreed on a model that it cannot have."""
        self._member = member
        self._on_rejected = on_rejected
        self.latest: Model | None = None
        """A checked model of the current job. In another job, it would be lent to anyone who names its digest."""

    async def base(self, task: Task, previous: RunningRound | None) -> tuple[Model, Layout]:
        """The model that the task's round starts from, and the layout of its updates.

        If the `previous` round is still running here, wait for its model as long as it makes progress.
        """
        job, record, learner = task.job, task.record, self._member.learner
        if self.latest is None or self.latest.digest != record.base:
            await self._wait_for_model(job, record.training_round - 1, previous, task.watch)
        if (model := self.latest) is None or model.digest != record.base:
            model = self.latest = None
            model = self.latest = await self.load(job, record.training_round - 1, record.base, task.watch)
        layout = Layout.of(job, learner.pooled_layers(model.preparation), learner.buffers(model.preparation))
        if (extra := len(model.parameters) // 4 - layout.model_length) != 0:
            # Both numbers come from a quorum of the cohort, whose members may be malicious.
            raise LearnerError(f"the model has {job.length + extra} values, but the ledger says {job.length}")
        return model, layout

    async def previous_base(self, task: Task) -> Path | None:
        """The file of the model that the previous round started from, if the job's momentum needs it."""
        number = task.record.training_round - 1
        if not task.job.aggregation.momentum_millionths or number == 0:
            return None
        record = round_record(view(self._member.state, CONTRACT), task.job.id, number)
        assert record is not None, "the ledger keeps every round"
        await self.store(task.job, number - 1, record.base, None, task.watch)
        return self._member.store.path(task.job.id, number - 1)

    async def store(
        self, job: JobView, training_round: int, model: Digest, running: RunningRound | None, watch: Watch
    ) -> None:
        """Ensure that a closed round's model is on disk. `running` is that round, if it is still running here."""
        await self._wait_for_model(job, training_round, running, watch)
        if await asyncio.to_thread(self._member.store.find_model, job.id, training_round, model) is None:
            await self.load(job, training_round, model, watch)

    async def _wait_for_model(
        self, job: JobView, training_round: int, running: RunningRound | None, watch: Watch
    ) -> None:
        deadline_ms = job.terms.progress_deadline_ms
        while running is not None and running.is_making_model(self._member.clock.now().mono_ms - deadline_ms):
            # The others are already in the next round, and would report this member late if it were silent.
            watch.waiting(f"computing the model of round {training_round}")
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await running.applied.wait()

    async def load(self, job: JobView, training_round: int, digest: Digest, watch: Watch) -> Model:
        """Read and check a closed round's model, fetching it from peers if necessary."""
        store = self._member.store
        file = stored = await asyncio.to_thread(store.model, job.id, training_round, digest)
        if file is None:
            piece = File(ModelRequest(job.id, training_round, digest), digest, model_bytes_max(job.length))
            await self._member.fetch(job, piece, self._member.others(job.terms.participants), watch)
            file = piece.content
        first = round_record(view(self._member.state, CONTRACT), job.id, 0)
        assert first is not None, "the ledger keeps every round"
        try:
            model = await asyncio.to_thread(self._open, job, first, digest, file)
        except LearnerError as error:
            why = (
                f"Rejected the model that the participants agreed on in round {training_round}: "
                f"{str(error).rstrip('.')}. Some of them may run modified software; do not trust this job's results."
            )
            self._on_rejected(job, why)
            raise LearnerError(why) from error
        if stored is None:
            await asyncio.to_thread(store.write_model, job.id, training_round, file)
        return model

    def _open(self, job: JobView, first: TrainingRound, digest: Digest, file: bytes) -> Model:
        """Parse and check a model file. `first` is the record of round 0. Blocking."""
        preparation, parameters = self._member.learner.open_model(file)
        self._member.learner.require_approved(job.terms.recipe, preparation)
        if hashlib.sha256(preparation).digest() != job.preparation:
            raise LearnerError("its preprocessing is not the one that the job started with")
        own, agreed = self._member.store.derived(job.id), (job.preparation, first.model)
        if own is not None and own.candidates == first.candidates and (own.preparation, own.model) != agreed:
            raise LearnerError("this member derived another initial model from the same statistics")
        return Model(digest, preparation, file[: len(file) - len(parameters)], parameters)
