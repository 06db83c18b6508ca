"""Asks the gate before a task reads this member's data, and before its inputs or results leave."""

from dataclasses import dataclass

from node.app.consent.datasets.attachments import Attachments
from node.app.consent.datasets.permit_status import task_status
from node.app.consent.datasets.status import Statuses
from node.app.consent.entries.grant_terms import own_terms
from node.app.consent.entries.offers import why_not_offered
from node.app.consent.entries.task_approvals import approval_for, approval_terms
from node.app.consent.entries.task_lenders import is_open_to_all
from node.app.consent.entries.task_slots import task_digest
from node.app.consent.entries.task_versions import versions_opened
from node.app.consent.exits.grant_versions import decide_version
from node.app.consent.lifecycle.gate import Gate
from node.base.codec import decode, encode
from node.base.ports import StateReader
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Kind, Name, Output, Refusal, Use
from node.core.permits.gate import refusal_for
from node.core.permits.slots import ApprovedRunSlot, TaskSlot, TaskVersionSlot
from node.engine.tasks.requests import TaskInput, TaskResult, TaskResultFile
from node.ledger.contracts import access, sharing, tasks
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks import Source, Task


@dataclass(frozen=True, slots=True)
class TaskExits:
    """Another member's task needs a grant if it reads this member's data, and otherwise an offer."""

    gate: Gate
    state: StateReader
    statuses: Statuses
    attachments: Attachments

    def why_not(self, id_: Digest, task: Task) -> Refusal | None:
        """Why this member runs, reports and serves nothing for the task."""
        journal, own = self.gate.journal.read(), Name.of(Kind.TASK, id_)
        if task.owner == self.gate.org:
            return self.gate.why_not(self.gate.use(own, encode(task.terms), Output.FILE))
        if journal.last(own) is not None:
            return Refusal.OTHER_TERMS
        earlier = journal.release(TaskSlot(id_).key)
        if earlier is not None and earlier.digest != task_digest(task):
            return Refusal.OTHER_TERMS
        if not self._own_sources(task):
            # The reason is published, so it doesn't say that the task's owner was stopped.
            if task.terms.sources or self.gate.shown_key(task.owner) is None:
                return Refusal.NO_PERMIT
            return why_not_offered(journal, self.gate.org, task.owner)
        for source in self._own_sources(task):
            use = self._use(id_, task, source)
            if refusal := Refusal.NO_PERMIT if use is None else self.gate.why_not(use):
                return refusal
        return None

    def open(self, id_: Digest, data: str, root: Digest) -> Refusal | None:
        """Record that a task reads a version of a data set, unless it may not. Raises `OSError`."""
        task = self._task(id_)
        if task is None or all(source.data != data for source in self._own_sources(task)):
            return Refusal.NO_PERMIT
        if refusal := self._use_approval(id_, task, data, root):
            return refusal
        for index, source in enumerate(self._own_sources(task)):
            if (use := self._use(id_, task, source)) is None:
                return Refusal.NO_PERMIT
            if source.data == data and (refusal := self._why_other_version(use, source, root)):
                return refusal
            if refusal := self.gate.release(use, TaskSlot(id_, index).key, task_digest(task)):
                return refusal
            roots = versions_opened(self.gate.journal.read(), id_, data)
            is_new = source.data == data and root not in roots
            if is_new and (refusal := self.gate.release(use, TaskVersionSlot(id_, data, len(roots)).key, root)):
                return refusal
        return None

    def has_budget(self, data: str) -> bool:
        """Whether a person must review the results on a data set."""
        return self.statuses.has_budget(data)

    def inputs(self, peer: OrgId, request: TaskInput) -> Refusal | None:
        """The document and the files of this member's own task, whatever items the ledger has assigned to the peer."""
        if (task := self._task(request.task)) is None:
            return Refusal.NO_PERMIT
        if self.gate.shown_key(peer) is None:
            return Refusal.OTHER_KEY
        name, is_file = Name.of(Kind.TASK, request.task), request.content != task.terms.inputs
        is_open = not task.terms.sources and self._is_open(name, is_file=is_file)
        recipients = [] if is_open else [peer]
        # First, so that a forged task cannot test which digests are in the vault.
        if refusal := self.gate.why_not(self.gate.use(name, encode(task.terms), Output.FILE, recipients)):
            return refusal
        return refusal_for(self.attachments.of_task(request.task, task.terms, request.content))

    def is_lender(self, id_: Digest, org: OrgId) -> bool:
        """Whether a member may run items of this member's own task."""
        name = Name.of(Kind.TASK, id_)
        permit = self.gate.journal.read().last(name)
        return permit is None or org in (self.gate.org, *permit.orgs) or is_open_to_all(permit, is_file=False)

    def results(self, peer: OrgId, request: TaskResult | TaskResultFile) -> Refusal | None:
        """What this member has computed for another."""
        task = self._task(request.task)
        if task is None or task.owner != peer:
            return Refusal.OTHER_RECIPIENT
        if self.gate.shown_key(peer) is None:
            return Refusal.OTHER_KEY
        return self.why_not(request.task, task)

    def _is_open(self, name: Name, *, is_file: bool) -> bool:
        permit = self.gate.journal.read().last(name)
        return permit is not None and is_open_to_all(permit, is_file=is_file)

    def _use(self, id_: Digest, task: Task, source: Source) -> Use | None:
        """None if the source names no grant that fits it."""
        if task.owner == self.gate.org:
            return self.gate.use(Name.of(Kind.TASK, id_), encode(task.terms), Output.FILE)
        basis = None if source.basis is None else access.basis(self.state, source.basis)
        if basis is None or basis.data != source.data or basis.purpose not in ("", task.terms.purpose):
            return None
        terms = own_terms(self.gate.journal.read(), basis.id) or access.terms_of(self.state, basis)
        if {Operation.COMPUTE, Operation.STATISTICS}.isdisjoint(terms.operations):
            return None
        if terms.outsiders(task.members):
            return None
        status = task_status(self.statuses, id_, task, source.data)
        return self.gate.use(Name.of(Kind.GRANT, basis.id), encode(basis), Output.FILE, [task.owner], status)

    def _use_approval(self, id_: Digest, task: Task, data: str, root: Digest) -> Refusal | None:
        """A remote user's task reads only the versions that its approver saw, and only in one run."""
        approval = approval_for(self.gate.journal.read(), task.terms.inputs)
        if approval is None or task.owner != self.gate.org:
            return None
        if all((version.data, version.root) != (data, root) for version in approval_terms(approval).versions):
            return Refusal.UNAPPROVED_VERSION
        use = self.gate.use(approval.name, approval.terms, Output.FILE)
        return self.gate.release(use, ApprovedRunSlot(bytes.fromhex(approval.name.id)).key, id_)

    def _why_other_version(self, use: Use, source: Source, root: Digest) -> Refusal | None:
        if use.permit.kind is not Kind.GRANT:
            return None
        if refusal := self.gate.why_not(use):
            return refusal
        catalog = view(self.state, sharing.NAME)
        versions = sharing.versions(catalog, source.data)
        number = max((version.number for version in versions if version.commitment == root), default=0)
        numbered = sharing.version(catalog, source.data, number)
        if numbered is not None and numbered.commitment != root:
            return Refusal.OTHER_TERMS
        return decide_version(self.gate, self.statuses, decode(access.Basis, use.terms), number)

    def _own_sources(self, task: Task) -> list[Source]:
        return [source for source in task.terms.sources if data_owner(source.data) == self.gate.org]

    def _task(self, id_: Digest) -> Task | None:
        return tasks.task(view(self.state, tasks.NAME), id_)
