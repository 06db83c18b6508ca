"""Lists models with their scores, dates and parents, for the commands, the HTTP API and the dashboard."""

from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from typing import Final

from node.app.daemon.queries.boosting import read_boosting
from node.app.daemon.queries.metrics import read_figures, shown_rounds
from node.app.jobs.block_times import end_of
from node.app.jobs.model_scores import tree_score
from node.base.ports import ChainReader
from node.base.types import Digest
from node.edge.rpc.model_shapes import ModelParent
from node.edge.rpc.shapes import ModelVersion
from node.engine.training.results import Results
from node.learning.spec.job import JobSpec
from node.ledger.contracts.contract import View
from node.ledger.contracts.training import JobView, TrainingRound, jobs_of, training_round, training_rounds

CACHED_JOBS_MAX: Final = 4_096


class Versions:
    """Caches each job's parent and end, which take a search to find and never change."""

    def __init__(self, chain: ChainReader, results: Results) -> None:
        self._chain = chain
        self._results = results
        self._parents: dict[Digest, ModelParent | None] = {}
        self._ends_ms: dict[Digest, int | None] = {}

    def of_job(self, training: View, job: JobView) -> list[ModelVersion]:
        """The models of a job's most recent rounds, oldest first."""
        return list(self._describe(training, job, shown_rounds(job), _Lineage(training)))

    def results_of(self, training: View, jobs: Iterable[JobView]) -> list[ModelVersion]:
        """The result of each job that has one."""
        lineage = _Lineage(training)
        versions: list[ModelVersion] = []
        for job in jobs:
            if job.result is not None and not JobSpec.of(job).is_evaluation:
                versions += self._describe(training, job, [job.result.training_round], lineage)
        return versions

    def parent_of(self, training: View, job: JobView) -> ModelParent | None:
        """The model from which a job starts, if one of its proposer's earlier jobs has trained it."""
        return _cached(self._parents, job.id, partial(_Lineage(training).parent_of, job))

    def _describe(self, training: View, job: JobView, numbers: list[int], lineage: _Lineage) -> Iterator[ModelVersion]:
        figures = {entry["training_round"]: entry for entry in read_figures(training, job, self._results, numbers)}
        approvals = {approval.org: approval for approval in job.approvals}
        boosting = read_boosting(job, self._results)
        metric = JobSpec.of(job).selection.name
        for number in numbers:
            record = training_round(training, job.id, number)
            if record is None or record.model is None:
                continue
            evaluated = figures.get(job.model_number(number))
            score = None if evaluated is None else evaluated["score"]
            path = self._results.path_of(job.id, number)
            yield {
                "job": job.id.hex(),
                "training_round": job.model_number(number),
                "model": record.model.hex(),
                "is_result": job.result is not None and job.result.training_round == number,
                "created_ms": self._closed_ms(training, job, record),
                "parent": _cached(self._parents, job.id, partial(lineage.parent_of, job)),
                "metric": metric,
                "score": score if boosting is None else tree_score(boosting),
                "together": None if evaluated is None else evaluated["together"],
                "pooled_scores": None if evaluated is None else evaluated["pooled_scores"],
                "members": {} if evaluated is None else evaluated["members"],
                "here": None if evaluated is None else evaluated["here"],
                "contributors": {
                    org: {"rows": approvals[org].rows, "data": approvals[org].data.hex()} for org in record.candidates
                },
                "path": None if path is None else str(path),
            }

    def _closed_ms(self, training: View, job: JobView, record: TrainingRound) -> int:
        """A round ends when the next one opens, or with its job. If that block is not found, this is its start."""
        if (following := training_round(training, job.id, record.training_round + 1)) is not None:
            return following.opened_ms
        if job.active:
            return record.opened_ms
        ended_ms = _cached(self._ends_ms, job.id, partial(end_of, self._chain, job.id, record.opened_ms))
        return ended_ms or record.opened_ms


class _Lineage:
    """Finds a job's parent by the digest of its initial model, since the ledger doesn't read recipes."""

    def __init__(self, training: View) -> None:
        self._training = training
        self._jobs_of = cache(partial(jobs_of, training))
        self._rounds_by_model = cache(self._read_rounds)

    def parent_of(self, job: JobView) -> ModelParent | None:
        """None if the job starts from no model of its proposer's earlier jobs."""
        if (start := JobSpec.of(job).start) is None:
            return None
        earlier = [other for other in self._jobs_of(job.proposer) if other.proposed < job.proposed]
        for other in earlier:
            if other.result is not None and other.result.model.hex() == start.sha256:
                return {"job": other.id.hex(), "training_round": other.model_number(other.result.training_round)}
        # A job that was continued while it ran may have a later result. A continuation keeps the name.
        for other in earlier:
            if other.name == job.name and (number := self._rounds_by_model(other.id).get(start.sha256)) is not None:
                return {"job": other.id.hex(), "training_round": other.model_number(number)}
        return None

    def _read_rounds(self, job: Digest) -> dict[str, int]:
        records = training_rounds(self._training, job)
        return {record.model.hex(): record.training_round for record in records if record.model is not None}


def _cached[T](values: dict[Digest, T], job: Digest, find: Callable[[], T]) -> T:
    if job not in values:
        if len(values) >= CACHED_JOBS_MAX:
            values.clear()
        values[job] = find()
    return values[job]
