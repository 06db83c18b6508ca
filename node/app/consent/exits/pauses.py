"""Decides whether this member's consent to a job, query, task or transfer still holds."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from node.app.consent.datasets.approved_data import ApprovedRows
from node.app.consent.exits.job_gate import JobGate
from node.app.consent.exits.task_exits import TaskExits
from node.app.consent.lifecycle.pending import PendingState
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.averaging.round_plan import OBSOLETE_RULE
from node.core.permits import Refusal
from node.core.permits.gate import refusal_for
from node.core.permits.status import Condition
from node.engine.obsolete import why_obsolete
from node.engine.training.consent import Stop
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.ledger.contracts import membership, studies, training
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks import Task
from node.ledger.contracts.training import JobView

PAUSED: Final = "This member has paused all use of its data; try again later."
"""What peers are told."""
RESTORED: Final = Message.of(
    "this member was restored from a backup or lost its vote log, so it may not know of withdrawals; it "
    "resumes after a newly certified block"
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
            return Message.of(
                "the withdrawal in {path} is damaged; repeat the command that made it, then delete the file", path=path
            )
        if self._is_leaving():
            return Message.of("this member is leaving the network")
        return RESTORED if self.is_stale() else None

    def job_stop(self, job: JobView) -> Stop | None:
        """Why this member sends nothing for a job or query; None if it may."""
        if (why := self.why_paused()) is not None:
            return Stop(why, is_reported=False)
        if self._is_withdrawn(job):
            return Stop("this member has withdrawn its consent", is_reported=False)
        if not job.active or job.is_left_out(self.org):
            return None
        if (why := why_obsolete(job)) is not None:
            return Stop(f"{why} This member leaves.", is_reported=True, rule=OBSOLETE_RULE)
        status = self.jobs.status(job)
        if status.condition is Condition.PAUSED:
            return Stop(status.reason, is_reported=False)
        if refusal := refusal_for(status):
            return Stop(refusal.value, is_reported=True)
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
        if (held := self.jobs.why_held(job)) is not None:
            # The others see only an absence. A report could end a job that needs this member before anyone accepts.
            return Stop(held, is_reported=False)
        return None

    def why_not_task(self, id_: Digest, task: Task) -> str | None:
        """Why this member runs and releases nothing for a task. The reason may be published."""
        if self.why_paused() and (task.terms.sources or task.owner != self.org):
            return PAUSED
        refusal = self.tasks.why_not(id_, task)
        return None if refusal is None else refusal.value

    def _is_leaving(self) -> bool:
        """From the operator's call until the ledger removes this member, which it does a few blocks after the call."""
        if any(stored.withdrawal.contract == membership.NAME for stored in self.pending.stored):
            return True
        return self.pending.is_being_removed()

    def _is_withdrawn(self, job: JobView) -> bool:
        if job.study is not None and not job.active:
            study = studies.study(view(self.pending, studies.CONTRACT), job.study)
            return study is not None and study.ended_by == self.org and self.org in study.terms.owners
        if not self.pending.stored:
            return False
        later = training.job(view(self.pending, training.CONTRACT), job.id)
        return later is not None and ((job.active and not later.active) or later.is_left_out(self.org))
