"""Provides the models of closed rounds: from memory, from disk, or from other participants."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from node.base.ports import LearnerError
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
from node.learning.spec.privacy import require_approved_recipe
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobView
from node.ledger.contracts.training import training_round as round_record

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

    def __init__(self, member: Member) -> None:
        self._member = member
        self.latest: Model | None = None

    async def base(self, task: Task, previous: RunningRound | None) -> tuple[Model, Layout]:
        """The model that the task's round starts from, and the layout of its updates.

        If the `previous` round is still running here, wait for its model as long as it makes progress.
        """
        job, record, learner = task.job, task.record, self._member.learner
        if self.latest is None or self.latest.digest != record.base:
            await self._wait_for_model(job, record.training_round - 1, previous, task.watch)
        if (model := self.latest) is None or model.digest != record.base:
            model = self.latest = None
            file = await self.file(job, record.training_round - 1, record.base, task.watch)
            preparation, parameters = await asyncio.to_thread(learner.open_model, file)
            model = self.latest = Model(record.base, preparation, file[: len(file) - len(parameters)], parameters)
        require_approved_recipe(job.terms.recipe, model.preparation)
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
            await self.file(job, training_round, model, watch)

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

    async def file(self, job: JobView, training_round: int, model: Digest, watch: Watch) -> bytes:
        """Read a closed round's model file, fetching it from peers if necessary. Raises `OSError`."""
        file = await asyncio.to_thread(self._member.store.model, job.id, training_round, model)
        if file is None:
            piece = File(ModelRequest(job.id, training_round, model), model, model_bytes_max(job.length))
            await self._member.fetch(job, piece, self._member.others(job.terms.participants), watch)
            file = piece.content
            await asyncio.to_thread(self._member.store.write_model, job.id, training_round, file)
        return file
