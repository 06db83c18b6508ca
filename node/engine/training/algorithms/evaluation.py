"""An evaluation: an exact job of one round, whose contribution is a member's scores of a finished model.

The first state is a salt, followed by the model file that the recipe names. The last is an `EvaluationResult`. No
request to train reaches the worker, and nothing of the model's size leaves the member.
"""

import asyncio
import hashlib
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import numpy as np
from pydantic import ValidationError

from node.base.buffers.views import Buffer
from node.base.errors import describe_errors
from node.base.limits import MASKING_SITES_MIN
from node.base.ml.metrics import Evaluation
from node.base.ml.pooling import COUNT_LIMBS, SCORE_LIMBS, Pooling
from node.base.ml.ports import LearnerError, Statistics
from node.base.types import OrgId
from node.core.averaging.sum import Contribution, Int32s, Integers, Layout, Total
from node.core.averaging.sum.wide import from_slots, to_slots
from node.engine.training.algorithms.interface import Algorithm, Initial, Site, State
from node.learning.spec.evaluation import EvaluationResult, MeanScore, score_values
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model, require_start
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing, write_preprocessing
from node.ledger.contracts.training import Ending, TrainingRound

SALT_BYTES: Final = 32
RESULT_BYTES_MAX: Final = 1 << 16
_MAGIC: Final = b"evaluate"
_HEADER_BYTES: Final = len(_MAGIC) + SALT_BYTES


def read_result(file: bytes) -> EvaluationResult:
    """Parse an evaluation's last state. Raises `LearnerError`."""
    try:
        return EvaluationResult.model_validate_json(file)
    except ValidationError as error:
        raise LearnerError(f"The evaluation's result is invalid: {describe_errors(error)}.") from error


class ModelEvaluation(Algorithm):
    """Sums each metric's examples, and its scores weighted by them, as a job with pooled metrics does."""

    def check_terms(self) -> None:
        JobSpec.parse(self.job.terms.recipe)
        if not self.job.exact or self.job.study is not None or self.job.terms.rounds != 1:
            raise LearnerError("An evaluation must be an exact job of one round.")
        # The contract checks these too, but a quorum can forge the ledger, and the review's promise rests on them.
        count = len(set(self.job.terms.participants))
        if not self.job.terms.minimum == len(self.job.terms.participants) == count:
            raise LearnerError("An evaluation's minimum must be its number of participants.")
        if self.job.aggregation.secure and count < MASKING_SITES_MIN:
            raise LearnerError(f"Masks hide a score only among {MASKING_SITES_MIN} or more participants.")

    async def statistics(self, data: Path) -> Statistics:
        return await self.learner.statistics(self.job.id, self.job.terms.recipe, data)

    async def summarize(self, site: Site) -> bytes:
        return site.secret("salt")

    def check_statistics(self, blob: bytes) -> None:
        if len(blob) != SALT_BYTES:
            raise LearnerError("An evaluation shares no statistics.")

    async def initial(self, statistics: Mapping[OrgId, bytes], start: Buffer | None) -> Initial:
        if statistics.keys() != set(self.job.terms.participants):
            # Without this member's part, others could know the salt of the published digests.
            raise LearnerError("The ledger's round 0 lacks the input of a participant.")
        assert start is not None, "the recipe names the model"
        await asyncio.to_thread(self._model_in, start)
        salt = hashlib.sha256(b"".join(statistics[org] for org in sorted(statistics))).digest()
        return Initial(State(start, _MAGIC + salt, salt), score_values(self._spec.evaluation))

    def open(self, file: Buffer) -> State:
        file = bytes(file)
        if file.startswith(_MAGIC):
            return State(file[_HEADER_BYTES:], file[:_HEADER_BYTES], file[len(_MAGIC) : _HEADER_BYTES])
        result = read_result(file)
        if tuple(result.scores) != self._metrics:
            raise LearnerError("The evaluation's result has other metrics than its recipe.")
        return State(file, preprocessing=bytes.fromhex(result.salt), ending=Ending.FINAL)

    def layout(self, state: State) -> Layout:
        if (length := score_values(self._spec.evaluation)) != self.job.length:
            raise LearnerError(f"The scores have {length} values, but the ledger says {self.job.length}.")
        return Layout.of(self.job)

    async def contribute(self, state: State, record: TrainingRound, site: Site) -> Contribution:
        preprocessing, parameters = await asyncio.to_thread(self._model_in, state.body)
        data, _ = await site.load(partial(self.learner.load, self.job.id, preprocessing))
        async with site.heartbeat("evaluating the model"):
            evaluation = await self.learner.evaluate(self.job.id, preprocessing, data, parameters)
        if evaluation is None:
            raise LearnerError("The model's process returned no metrics.")
        if evaluation.rows < site.k_min:
            raise LearnerError(f"egress.k_min is {site.k_min}, but this member's score rests on fewer examples.")
        await site.record_metrics(evaluation)
        return Integers(_encode(evaluation, self._metrics, self._pooling))

    def advance(self, state: State, record: TrainingRound, total: Total, previous: Path | None) -> State:
        if record.candidates != self.job.terms.participants:
            raise LearnerError("The sum of an evaluation must include every participant.")
        scores = _decode(total.values(), self._metrics, self._pooling)
        file = EvaluationResult(salt=state.preprocessing.hex(), scores=scores).model_dump_json().encode()
        return State(file, preprocessing=state.preprocessing, ending=Ending.FINAL)

    @property
    def body_is_start_file(self) -> bool:
        return True

    @property
    def state_bytes_max(self) -> int:
        return RESULT_BYTES_MAX

    def published_score(self, evaluation: object, org: object) -> None:
        return None

    @property
    def _spec(self) -> JobSpec:
        return JobSpec.parse(self.job.terms.recipe)

    @property
    def _metrics(self) -> tuple[str, ...]:
        assert self._spec.evaluation is not None, "`check_terms` has passed"
        return self._spec.evaluation.metrics

    @property
    def _pooling(self) -> Pooling:
        assert self._spec.evaluation is not None, "`check_terms` has passed"
        return Pooling(self._spec.evaluation.sums_ratios)

    def _model_in(self, file: Buffer) -> tuple[bytes, Buffer]:
        """The preprocessing and parameters of the approved model, with the approved recipe in place of its own."""
        start = self._spec.start
        assert start is not None, "`check_terms` has passed"
        require_start(file, start)
        encoded, parameters = open_model(file)
        trained = read_preprocessing(encoded)
        program = JobSpec.within(encoded).program
        # The ledger has only the digest of a large source, which the recipe compares with this one.
        recipe = JobSpec.parse(self._spec.with_source(None if program is None else program.source)).recipe
        changes = {"recipe": recipe, "epsilon_excludes_starting_model": False, "fine_tuned_from": None}
        try:
            return write_preprocessing(Preprocessing.model_validate(dict(trained) | changes)), parameters
        except ValidationError as error:
            raise LearnerError(f"The model does not fit the job's recipe: {describe_errors(error)}.") from error


def _encode(evaluation: Evaluation, metrics: Sequence[str], pooling: Pooling) -> Int32s:
    counts = to_slots([pooling.examples(evaluation, name) for name in metrics], COUNT_LIMBS)
    terms = to_slots([term for name in metrics for term in pooling.encode(evaluation, name)], SCORE_LIMBS)
    return np.concatenate([counts, terms])


def _decode(total: Int32s, metrics: Sequence[str], pooling: Pooling) -> dict[str, MeanScore]:
    count_slots, term_slots = np.split(total, [COUNT_LIMBS * len(metrics)])
    counts = from_slots(count_slots, COUNT_LIMBS)
    totals = from_slots(term_slots, SCORE_LIMBS)
    terms = [totals[at : at + pooling.terms] for at in range(0, len(totals), pooling.terms)]
    if min(counts) < 0:
        raise LearnerError("A participant sent a negative number of examples.")
    return {
        name: MeanScore(mean=pooling.decode(parts, count), examples=count)
        for name, parts, count in zip(metrics, terms, counts, strict=True)
    }
