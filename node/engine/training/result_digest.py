"""Identifies a training job's result in the journal: its round, its model, and the members that trained it."""

from collections.abc import Iterable

from node.base.crypto import digest
from node.base.types import Digest, OrgId
from node.ledger.contracts import training
from node.ledger.contracts.contract import View
from node.ledger.contracts.training import JobState, JobView


def result_digest(training_round: int, model: Digest, trainers: Iterable[OrgId]) -> bytes:
    """It is part of the folder's format."""
    return digest("lepton/job/result", str(training_round).encode(), model, " ".join(sorted(trainers)).encode())


def shown_result(jobs: View, job: JobView) -> bytes:
    """The digest of what the ledger shows; empty unless the job has finished successfully."""
    if job.state is not JobState.DONE or job.result is None:
        return b""
    return result_digest(job.result.training_round, job.result.model, trainers_of(job, contributors_of(jobs, job)))


def contributors_of(jobs: View, job: JobView) -> list[tuple[OrgId, ...]]:
    """Those of each round that led to the result."""
    assert job.result is not None, "the job is done"
    last = min(job.result.training_round, job.terms.rounds)
    # Every round of an exact job has all participants.
    first = last if job.exact else 1
    rounds = [training.training_round(jobs, job.id, number) for number in range(first, last + 1)]
    return [record.candidates for record in rounds if record is not None]


def trainers_of(job: JobView, contributors: Iterable[Iterable[OrgId]]) -> list[OrgId]:
    """The contributors that have not left the job, sorted."""
    return sorted({org for each in contributors for org in each if not job.is_left_out(org)})
