"""Describes an evaluation job: its model, its scores, and what its approver should know about the data."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from node.base.messages import Message
from node.base.ml.metrics import REPORTED_ROWS_MIN
from node.base.ml.ports import LearnerError
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.core.permits import EgressPolicy
from node.edge.rpc import OperatorRefusal, shapes
from node.edge.rpc.evaluation_shapes import JobEvaluation
from node.engine.training.algorithms.evaluation import read_result
from node.engine.training.results import Results
from node.engine.training.short_ids import owns_files
from node.learning.metrics.errors import own_metrics
from node.learning.spec.job import JobSpec
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import JobState, JobView

MASKED_EXAMPLES_MIN: Final = 10
"""Masks hide a member's score, but two evaluations that differ only by that member reveal it."""


def with_evaluation(
    summary: shapes.JobSummary, state: StateReader, job: JobView, results: Results, org: OrgId
) -> shapes.JobSummary:
    """A job's JSON. That of an evaluation gets its scores, in place of a model."""
    spec = JobSpec.of(job)
    if not spec.is_evaluation:
        return summary
    evaluation: JobEvaluation = {
        "model": None if spec.start is None else spec.start.sha256,
        "job": None if spec.evaluation is None else spec.evaluation.job,
        "trainers": _trainers(state, job),
        "metrics": [] if spec.evaluation is None else list(spec.evaluation.metrics),
        "mean_scores": None,
        "can_fetch": False,
        "here": None,
    }
    if owns_files(org, job) and not results.is_purged(job.id):
        path = results.result_path(job)
        evaluation["can_fetch"] = path is None and job.state is JobState.DONE
        with suppress(LearnerError, OSError):
            if path is not None:
                evaluation["mean_scores"] = read_result(path.read_bytes()).model_dump()["scores"]
        if (own := results.metrics(job.id).get(0)) is not None:
            evaluation["here"] = own_metrics(own)
    return {**summary, "evaluation": evaluation, "model": None, "model_round": None, "model_path": None}


def approval_notes(job: JobView, examples: int, policy: EgressPolicy) -> Iterator[str]:
    """Say how many examples an evaluation scores here. Raises `OperatorRefusal` if the policy needs more."""
    if not JobSpec.of(job).is_evaluation:
        return
    if examples < policy.k_min:
        raise OperatorRefusal(
            Message.of(
                "egress.k_min is {limit}, but your score would rest on {count} examples",
                limit=policy.k_min,
                count=examples,
            )
        )
    minimum = _examples_min(job)
    if examples >= minimum:
        yield Message.note("examples-scored", "your score rests on {count:,} examples", count=examples)
        return
    yield Message.finding(
        "few-examples-scored",
        "your score rests on fewer than {minimum} examples ({count}), so it is imprecise and says more about each",
        minimum=minimum,
        count=examples,
    )


def _examples_min(job: JobView) -> int:
    """An evaluation is never private, so a stop may depend on the number of rows."""
    if tuple(job.terms.participants) == (job.proposer,):
        return 0  # The score stays at this member.
    return MASKED_EXAMPLES_MIN if job.aggregation.secure else REPORTED_ROWS_MIN


def _trainers(state: StateReader, job: JobView) -> list[str]:
    settings = JobSpec.of(job).evaluation
    if settings is None or settings.job is None:
        return []
    trained = training.job(view(state, training.CONTRACT), Digest(bytes.fromhex(settings.job)))
    if trained is None:
        return []
    return [org for org in job.terms.participants if org in trained.terms.participants]
