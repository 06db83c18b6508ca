"""The operator's access to the models and metrics of this member's jobs."""

import asyncio
from collections.abc import Mapping
from pathlib import Path

from node.base.ml.metrics import Evaluation
from node.base.types import Digest
from node.engine.training.boosting_log import BoostingLog, BoostingProgress
from node.engine.training.files import read_pooled
from node.engine.training.retention import ModelRetention
from node.engine.training.short_ids import owns_files
from node.engine.training.step import Services
from node.learning.spec.job import JobSpec
from node.learning.spec.pooled_scores import PooledScores
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, JobView, job


class Results:
    """Finds, restores and deletes model files."""

    def __init__(self, services: Services, retention: ModelRetention) -> None:
        self._org = services.org
        self._state = services.state
        self._store = services.store
        self._retention = retention
        self._releases = services.releases

    def result_path(self, job_view: JobView) -> Path | None:
        """The path of a job's current result, if this member has the file."""
        result = job_view.result
        return None if result is None else self._store.find_model(job_view.id, result.training_round, result.model)

    def is_purged(self, job_id: Digest) -> bool:
        """Whether this member has purged the job, so that nothing may be stored for it. Raises `OSError`."""
        return self._releases.is_purged(job_id)

    def metrics(self, job_id: Digest) -> Mapping[int, Evaluation]:
        """The metrics of a job's models on this member's held-out rows, by round."""
        return self._store.metrics(job_id)

    def pooled(self, job_view: JobView) -> PooledScores:
        """A job's pooled validation scores. Empty if it has none, or if this member doesn't take part."""
        if not job_view.is_pooled or not owns_files(self._org, job_view):
            return PooledScores()
        return read_pooled(self._store.models, job_view.id)

    def boosting_log(self, job_id: Digest) -> BoostingLog:
        """What this member has recorded of a tree job's boosting rounds."""
        return BoostingLog(self._store.models, job_id)

    def boosting(self, job_view: JobView) -> BoostingProgress | None:
        """A tree job's progress; None before its first sum, or if this member doesn't take part."""
        if not owns_files(self._org, job_view) or JobSpec.of(job_view).is_evaluation:
            return None
        log = self.boosting_log(job_view.id)
        return log.result(self.result_path(job_view)) or log.progress()

    def path_of(self, job_id: Digest, training_round: int) -> Path | None:
        """The path of a round's model, if this member has the file."""
        path = self._store.path(job_id, training_round)
        return path if path.exists() else None

    async def restore(self, job_view: JobView, training_round: int, model: Digest) -> Path:
        """Fetch a round's model unless it is on disk. Raises `LearnerError` if no peer has it, and `OSError`."""
        self._require_own_files(job_view.id)
        return await self._retention.restore(job_view, training_round, model)

    async def remove(self, job_id: Digest, training_round: int) -> Path:
        """Delete a round's model from this member's folder. It is not fetched again automatically. Raises `OSError`."""
        self._require_own_files(job_id)
        return await asyncio.to_thread(self._store.remove, job_id, training_round)

    def _require_own_files(self, job_id: Digest) -> None:
        job_view = job(view(self._state, CONTRACT), job_id)
        if job_view is None or not owns_files(self._org, job_view):
            raise PermissionError("only a job's participants have its models, and this member did not approve the job")
