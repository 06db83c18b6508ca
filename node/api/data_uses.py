"""Finds the open jobs, studies and tasks that use a version of a data set. Works without the daemon."""

from collections.abc import Iterator
from dataclasses import dataclass

from node.app.folder.withdrawals import Withdrawal
from node.app.tasks.policy import versions_read
from node.base.codec import encode
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.ledger.contracts import studies, tasks, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState
from node.ledger.contracts.training import JobState


@dataclass(frozen=True, slots=True)
class Use:
    """A use that ends with the data."""

    effect: str
    withdrawal: Withdrawal | None = None
    """What tells the other members not to wait for this one."""


def uses_of(state: StateReader, org: OrgId, data: str, root: Digest) -> Iterator[Use]:
    """The uses of the version of `owner/name` with this fingerprint."""
    jobs = view(state, training.CONTRACT)
    for job in filter(None, (training.job(jobs, id_) for id_ in training.job_ids_beginning(jobs, ""))):
        is_read = any((approval.org, approval.data) == (org, root) for approval in job.approvals)
        name = f"job {job.id.hex()[:8]} ({job.name})"
        if is_read and job.state is JobState.PROPOSED:
            refusal = Withdrawal(training.CONTRACT, "refuse", encode(training.Refuse(job.id, "")))
            yield Use(f"This member refuses {name}, which ends it.", refusal)
        elif is_read and job.active and not job.is_left_out(org):
            leave = Withdrawal(training.CONTRACT, "leave", encode(training.Leave(job.id, "")))
            yield Use(f"This member leaves {name}. Its earlier updates remain in the model.", leave)
    for study in studies.studies_of(view(state, studies.CONTRACT), org):
        approval = study.approval_of(org)
        if study.state in (StudyState.PROPOSED, StudyState.ACTIVE) and approval is not None and approval.data == root:
            yield Use(f"This member answers no more queries in study {study.id.hex()[:8]} ({study.terms.name}).")
    book = view(state, tasks.NAME)
    for id_ in tasks.active(book):
        task = tasks.task(book, id_)
        if task is not None and root in versions_read(state, task, data):
            yield Use(f"This member runs and releases nothing more for task {id_.hex()[:8]} ({task.terms.name}).")
