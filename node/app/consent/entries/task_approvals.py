"""The permit for one run of a remote user's task on this member's data.

- It names the versions that the approver saw, and the task may open no others.
- Before the task is proposed, a slot binds its inputs to the approval. They are salted, so no other task has them.
- The task's own permit requires the approval, so a stop of either ends the run.
- A second slot records the first task that opens rows, and the gate refuses any other.
- A stop also withholds the task's outputs from the server's users, even after its end. See `app.tasks.approved_runs`.
- A restore stops all approvals, because the journal may lack a use or a stop.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from node.base.codec import decode, encode
from node.base.types import Digest
from node.core.permits import Journal, Kind, Name, Permit, Release, Stop, gate
from node.core.permits.slots import ApprovedInputsSlot

VALID_MS: Final = 7 * 86_400_000


@dataclass(frozen=True, slots=True)
class ApprovedVersion:
    """A version of one of this member's data sets."""

    data: str
    number: int
    root: Digest


@dataclass(frozen=True, slots=True)
class ApprovalTerms:
    """Part of the folder's format. The submission's id covers the rest of the task."""

    user: str
    program: Digest
    versions: tuple[ApprovedVersion, ...]


def new_approval(journal: Journal, submission: str, title: str, terms: ApprovalTerms, now_ms: int) -> Permit:
    """Each approval of a submission has a name of its own, so that it revives no earlier run."""
    earlier = sum(permit.family == submission for permit in journal.permits(Kind.RUN, stopped=True))
    name, data = Name.of(Kind.RUN, submission, earlier), tuple(version.data for version in terms.versions)
    return Permit(name, title, encode(terms), data, family=submission, expires_ms=now_ms + VALID_MS)


def approval_terms(approval: Permit) -> ApprovalTerms:
    """What the approver saw."""
    return decode(ApprovalTerms, approval.terms)


def approvals_in_force(journal: Journal, now_ms: int) -> Iterator[Permit]:
    """Those that are unused, or whose task still runs. The `family` of each is its submission's id."""
    for approval in journal.permits(Kind.RUN):
        if gate.why_ended(journal, approval.name, now_ms) is None:
            yield approval


def unused_approval(journal: Journal, submission: str, now_ms: int) -> Permit | None:
    """The approval under which this submission may start."""
    approvals = (approval for approval in approvals_in_force(journal, now_ms) if approval.family == submission)
    return next((approval for approval in approvals if not tasks_under(journal, approval.name)), None)


def restored_approvals(journal: Journal) -> Iterator[Stop]:
    """The stops for a journal that comes from a backup. The ledger knows nothing of approvals."""
    for approval in journal.permits(Kind.RUN):
        yield Stop(approval.name, "this member was restored, so the approval may have been used or taken back")


def tasks_under(journal: Journal, approval: Name) -> list[Permit]:
    """The permits of the tasks that were proposed under an approval."""
    return [task for task in journal.permits(Kind.TASK, stopped=True) if approval in task.requires]


def binding(approval: Name, inputs: Digest) -> Release:
    """The entry after which any task with these inputs needs the approval."""
    return Release(approval, ApprovedInputsSlot(inputs).key)


def approval_for(journal: Journal, inputs: Digest) -> Permit | None:
    """The approval that a task with these inputs needs, even if it has ended."""
    return journal.permit_of(ApprovedInputsSlot(inputs).key)
