"""Decides whether this member's consent to a job, query, task or transfer still holds."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from node.app.consent.datasets.approved_data import ApprovedRows
from node.app.consent.entries.job_permits import validated_id
from node.app.consent.entries.task_versions import versions_read
from node.app.consent.exits.job_gate import JobGate
from node.app.consent.exits.task_exits import TaskExits
from node.app.consent.lifecycle.pending import PendingState
from node.base.messages import Message
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Refusal
from node.engine.training.consent import Stop
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.ledger.apply import members_at_head
from node.ledger.contracts import membership, studies, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks import Task
from node.ledger.contracts.training import JobView

PAUSED: Final = "This member has paused all use of its data; try again later."
"""What peers are told."""
RESTORED: Final = (
    "this member was restored from a backup or lost its vote log, so it may not know of withdrawals; it resumes "
    "after a newly certified block"
)


@dataclass(frozen=True, slots=True)
class ConsentGate:
    """Its answers reflect the member's folder at the time of each call."""

    org: OrgId
    pending: PendingState
    rows: ApprovedRows
    is_allowed: Callable[[Program], bool]
    tasks: TaskExits
    jobs: JobGate
    is_stale: Callable[[], bool]
    """Whether the ledger may lack withdrawals that this member made before it was restored."""

    def why_paused(self) -> str | None:
        """Why this member acts on no consent at all, for its operator."""
        self.pending.refresh()
        for path in self.pending.damaged:
            return f"the withdrawal in {path} is damaged; repeat the command that made it, then delete the file"
        if self._is_leaving():
            return "this member is leaving the network"
        return RESTORED if self.is_stale() else None

    def job_stop(self, job: JobView) -> Stop | None:
        """Why this member sends nothing for a job or query; None if it may."""
        if (why := self.why_paused()) is not None:
            return Stop(why, is_reported=False)
        if self._is_withdrawn(job):
            return Stop("this member has withdrawn its consent", is_reported=False)
        if not job.active or job.is_left_out(self.org):
            return None
        approved = validated_id(job) or job.study or job.id
        if self.rows.retired_by(approved):
            return Stop("this member no longer uses the data that it approved for it", is_reported=True)
        if why := self.rows.why_paused(approved):
            return Stop(why, is_reported=False)
        if why := self.rows.why_source_forbids(approved):
            return Stop(why, is_reported=True)
        if self.rows.is_deleted(approved):
            return Stop("the data that this member approved for it has been deleted", is_reported=True)
        program = None if job.study is not None else JobSpec.of(job).program
        if program is not None and not self.is_allowed(program):
            why = Message.of(
                "Program {digest} is not allowed on this member. Review it with {lepton program show}, then run "
                "{lepton program allow}, or leave the job with {lepton job leave}.",
                digest=program.digest,
            )
            return Stop(why, is_reported=True)
        # The next input reports any other refusal, with its cause.
        refusal = self.jobs.why_not(job)
        if refusal is Refusal.STOPPED and (rule := self.jobs.veto_of(job)):
            return Stop(f"this member has vetoed a sum: {rule}", is_reported=True, rule=rule)
        if refusal is Refusal.STOPPED or refusal is Refusal.EXPIRED:
            # A withdrawal that is on its way tells the ledger itself.
            return Stop(refusal.value, is_reported=not self.pending.stored)
        return None

    def why_not_task(self, id_: Digest, task: Task) -> str | None:
        """Why this member runs and releases nothing for a task. The reason may be published."""
        if self.why_paused() and (task.terms.sources or task.owner != self.org):
            return PAUSED
        for data in (source.data for source in task.terms.sources if data_owner(source.data) == self.org):
            roots = [*self.tasks.versions_read(id_, data), *versions_read(self.pending, task, data)]
            if not all(self.rows.is_stored(data, root) for root in roots):
                return f"{data}: A version that the task may read is not in its owner's vault, or no longer in use."
            if why := self.rows.why_not_shared(data):
                return f"{data}: {why}."
        refusal = self.tasks.why_not(id_, task)
        return None if refusal is None else refusal.value

    def _is_leaving(self) -> bool:
        """From the operator's call until the ledger removes this member, which it does a few blocks after the call."""
        if any(stored.withdrawal.contract == membership.NAME for stored in self.pending.stored):
            return True
        state = self.pending.committed
        members = members_at_head(state)
        coming = membership.coming_members(view(state, membership.NAME), members)
        return self.org in members.keys and self.org not in coming.keys

    def _is_withdrawn(self, job: JobView) -> bool:
        if job.study is not None and not job.active:
            study = studies.study(view(self.pending, studies.CONTRACT), job.study)
            return study is not None and study.ended_by == self.org and self.org in study.terms.owners
        if not self.pending.stored:
            return False
        later = training.job(view(self.pending, training.CONTRACT), job.id)
        return later is not None and ((job.active and not later.active) or later.is_left_out(self.org))
