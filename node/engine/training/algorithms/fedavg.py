"""FedAvg: the state is a model file, and a contribution is the model's quantized change after local training."""

import asyncio
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import cast

from node.base.types import Digest, OrgId
from node.core.averaging.fedavg import (
    Buffers,
    Dither,
    Quantizer,
    apply_in_parts,
    apply_sums,
    flat,
    least_norm,
    limit_norm,
)
from node.core.averaging.fedavg.vectors import Float32s
from node.core.averaging.sum import Contribution, Layout, Total
from node.core.averaging.sum.integers import Buffer, allocate
from node.engine.training.algorithms.interface import STATE_OVERHEAD_BYTES_MAX, Algorithm, Initial, Site, State
from node.learning.spec import modelfile
from node.learning.spec.approval import require_approved
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import declared_length, pooled_layers, read_preprocessing
from node.learning.spec.server_optimizers import OptimizerState, optimizer_of
from node.learning.spec.size import require_size
from node.learning.worker.output_checks import check_statistics
from node.ledger.contracts.training import JobState, TrainingRound
from node.ledger.contracts.training.aggregation import BILLION
from node.ml.metrics import Evaluation
from node.ml.ports import LearnerError, Statistics
from node.ml.precision import precision_notes, precision_report


def model_bytes_max(values: int) -> int:
    """The maximum size of a file with this many parameters."""
    return 4 * values + STATE_OVERHEAD_BYTES_MAX


def _declared_values(recipe: bytes) -> int:
    try:
        return declared_length(JobSpec.parse(recipe).recipe)
    except LearnerError:
        # The approval rejects an invalid recipe with a better message.
        return 0


class FedAvg(Algorithm):
    """Federated averaging (McMahan et al., 2017), with the job's rule, precision and server optimizer."""

    async def statistics(self, data: Path) -> Statistics:
        return await self.learner.statistics(self.job.id, self.job.terms.recipe, data)

    def check_statistics(self, blob: bytes) -> None:
        check_statistics(self.job.terms.recipe, blob)

    async def initial(self, statistics: Mapping[OrgId, bytes], start: bytes | None) -> Initial:
        model = await self.learner.prepare(self.job.id, self.job.terms.recipe, statistics, start)
        require_size(model.length, self.job.protocol)
        term = self.job.options.server_optimizer
        optimizer = None if term is None else term.start
        header = await asyncio.to_thread(self._header, model.preprocessing, model.initial, optimizer)
        length = model.length + self._buffers(model.preprocessing).added
        state = State(model.initial, header, model.preprocessing, optimizer_digest=optimizer)
        return Initial(state, length, model.notes)

    def open(self, file: bytes) -> State:
        preprocessing, parameters = modelfile.open_model(file)
        require_approved(self.job.terms.recipe, preprocessing)
        require_size(len(parameters) // 4, self.job.protocol)
        header = file[: len(file) - len(parameters)]
        return State(parameters, header, preprocessing, optimizer_digest=modelfile.optimizer_digest(header))

    async def contribute(self, state: State, record: TrainingRound, site: Site) -> Contribution:
        job, base = self.job.id, cast("bytes", state.body)
        data, _ = await site.load(partial(self.learner.load, job, state.preprocessing))
        async with site.heartbeat("training") as beat:
            trained = await self.learner.train(job, state.preprocessing, data, record.training_round, base, beat.line)
        if trained.loss is not None:
            await site.record_loss(trained.loss)
        if trained.evaluation is not None:
            await site.record_metrics(trained.evaluation)
        async with site.heartbeat("encoding its update"):
            quantizer, notes = await asyncio.to_thread(self._quantize, state, flat(trained.parameters), record, site)
        site.warn([*trained.warnings, *notes])
        return quantizer

    def advance(self, state: State, record: TrainingRound, total: Total, previous: Path | None) -> State:
        following, parts = self.advance_in_parts(state, record, total, previous)
        for _ in parts:
            pass
        return following

    def advance_in_parts(
        self, state: State, record: TrainingRound, total: Total, previous: Path | None
    ) -> tuple[State, Iterable[Buffer]]:
        parameters = allocate(len(state.body))
        base, new, buffers = flat(state.body), flat(parameters), self._buffers(state.preprocessing)
        if (term := self.job.options.server_optimizer) is not None:
            optimizer = OptimizerState(term, base.size)
            if previous is not None:
                optimizer.load(previous.read_bytes())
            apply_sums(base, total, record.exponent, new, buffers=buffers, optimizer=optimizer.next_step())
            digest = optimizer.digest
            header = self._header(state.preprocessing, cast("bytes", parameters), digest)
            return State(parameters, header, state.preprocessing, None, digest, optimizer.file), [parameters]
        if previous is not None:
            with previous.open("rb") as file:
                file.seek(len(state.header))
                if file.readinto(parameters) != len(parameters):
                    raise OSError(f"{previous} is truncated")
        parts = apply_in_parts(base, total, record.exponent, new, buffers, has_previous=previous is not None)
        return State(parameters, state.header, state.preprocessing), (part.view("u1").data for part in parts)

    def check_terms(self) -> None:
        if self.job.exact:
            raise LearnerError("This model is trained by averaging, so it cannot be proposed as an exact job.")
        if (term := self.job.options.server_optimizer) is not None:
            optimizer_of(term)
            if term.start is not None and not JobSpec.lenient(self.job.terms.recipe).claims_start:
                raise LearnerError("The job continues the state of a server optimizer, but names no initial model.")
        if self.job.state is JobState.PROPOSED:
            # Round 0 determines the real size, which `initial` and `open` check.
            require_size(_declared_values(self.job.terms.recipe), self.job.protocol)

    def layout(self, state: State) -> Layout:
        buffers = self._buffers(state.preprocessing)
        if (length := len(state.body) // 4 + buffers.added) != self.job.length:
            raise LearnerError(f"the model has {length} values, but the ledger says {self.job.length}")
        return Layout.of(self.job, buffers.wide(length))

    def weight(self, org: OrgId) -> int:
        return self.job.weight(org)

    @property
    def state_bytes_max(self) -> int:
        return model_bytes_max(self.job.length)

    @property
    def uses_previous_state(self) -> bool:
        return bool(self.job.aggregation.momentum_millionths)

    async def evaluate(self, state: State, site: Site) -> Evaluation | None:
        data, _ = await site.load(partial(self.learner.load, self.job.id, state.preprocessing))
        async with site.heartbeat("evaluating the final model"):
            return await self.learner.evaluate(self.job.id, state.preprocessing, data, cast("bytes", state.body))

    @property
    def has_finish(self) -> bool:
        return JobSpec.lenient(self.job.terms.recipe).family.is_resident

    async def finish(self, state: State, data: Path) -> None:
        await self.learner.finish(
            self.job.id, state.preprocessing, data, self.job.training_round, cast("bytes", state.body)
        )

    def least_norm(self, state: State, record: TrainingRound, own: Total) -> float:
        return least_norm(flat(state.body), own, record.exponent, self._buffers(state.preprocessing))

    def _quantize(
        self, state: State, new: Float32s, record: TrainingRound, site: Site
    ) -> tuple[Quantizer, tuple[str, ...]]:
        """Clip the change to the egress policy's limit. Also returns warnings if it doesn't fit `max_update`."""
        base, buffers, terms = flat(state.body), self._buffers(state.preprocessing), self.job.aggregation
        limited, max_update, dither = new, terms.max_update_billionths / BILLION, None
        if site.norm_max is not None:
            # This happens outside the worker, so a training program cannot bypass it.
            limited, norm = limit_norm(base, new, site.norm_max)
            if norm > site.norm_max:
                site.log(f"egress policy: clipped the update's norm from {norm:.4g} to {site.norm_max:g}")
        if terms.secure:
            dither = Dither(site.secret, weight=self.weight(site.org), exponent=record.exponent, max_update=max_update)
        is_clipped, family = site.norm_max is not None, JobSpec.lenient(self.job.terms.recipe).family
        quantizer = Quantizer(
            self.layout(state),
            base,
            limited,
            record.exponent,
            pooled=buffers.pooled,
            fine=buffers.fine,
            toward_zero=is_clipped,
            dither=dither,
            headroom_bits=family.headroom_bits if terms.bits != 8 else 0,
        )
        if not max_update:
            return quantizer, ()
        report = precision_report(
            base, new, self._tensors(state.preprocessing), max_update, buffers.pooled, buffers.fine
        )
        return quantizer, precision_notes(report, max_update)

    def _header(self, preprocessing: bytes, parameters: bytes, optimizer: Digest | None) -> bytes:
        return modelfile.model_header(preprocessing, parameters, optimizer)

    def _buffers(self, preprocessing: bytes) -> Buffers:
        return Buffers(
            modelfile.buffer_spans(preprocessing), pooled_layers(preprocessing), modelfile.fine_spans(preprocessing)
        )

    def _tensors(self, preprocessing: bytes) -> list[tuple[str, int]]:
        return [(tensor.name, tensor.length) for tensor in read_preprocessing(preprocessing).layout]
