"""Determines a member's partition in a job. A Flower app may select its rows by it, so it is fixed at the proposal."""

from collections.abc import Iterable

from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import OrgId
from node.learning.spec.job import JobSpec
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import TRAINING, JobView, jobs_of


def proposed_participants(participants: Iterable[str], left_out: Iterable[str]) -> tuple[OrgId, ...]:
    """A job's participants as they were proposed, in the order of their partitions.

    An early start moves members from `participants` to `left_out`. Any other that is left out remains a participant.
    """
    return tuple(map(OrgId, sorted({*participants, *left_out})))


def partition_notes(state: StateReader, job: JobView, org: OrgId) -> tuple[str, ...]:
    """Warn a participant if a job continues a Flower app's model, and gives it another partition than before."""
    spec = JobSpec.of(job)
    if (start := spec.start) is None or not spec.family.has_partitions:
        return ()
    for earlier in jobs_of(view(state, TRAINING.name), org):
        is_continued = earlier.result is not None and earlier.result.model.hex() == start.sha256
        if is_continued and _partition(earlier, org) != _partition(job, org):
            finding = Message.finding(
                "partition-changed",
                "your Flower app had {before} in job {job}, and gets {now} in this one. If it selects rows by "
                "partition, it may train on rows that were held out, and validate on rows that the model has seen. To "
                "keep the partitions, the job must be proposed to {members}",
                before=_partition(earlier, org),
                job=earlier.id.hex()[:16],
                now=_partition(job, org),
                members=", ".join(_proposed(earlier)),
            )
            return (finding,)
    return ()


def _proposed(job: JobView) -> tuple[OrgId, ...]:
    return proposed_participants(job.terms.participants, (left.org for left in job.left_out))


def _partition(job: JobView, org: OrgId) -> str:
    return Message.of("partition-id {number} of {count}", number=_proposed(job).index(org), count=len(_proposed(job)))
