"""Accepts the findings of a job that is already running. The daemon notices that in the journal, and resumes."""

from node.api.errors import InvalidArgument
from node.api.oversight.signing_off import sign
from node.api.session import Session
from node.app.consent.entries.acceptances import acceptance_entries
from node.app.consent.entries.holds import holding_findings
from node.app.consent.kinds.method import titled
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.first_approvals import Decision
from node.app.folder.settings import Folder
from node.base.findings.acceptance import ACCEPTED, require_accepted
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits import Kind, Name
from node.edge.rpc import Outcome


def accept_findings(session: Session, permit_id: str) -> Outcome:
    """Store the caller's acceptances with the job's permit. Blocks; raises `ExplainedError` or `OSError`."""
    folder = Folder(session.folder)
    journal = journal_of(folder)
    job = Digest(bytes.fromhex(permit_id))
    name = Name.of(Kind.JOB, job)
    permit = journal.read().permit(name)
    if permit is None:
        raise InvalidArgument(
            Message.of("{id} is not the permit of a training job that is in force", id=permit_id[:12])
        )
    findings = holding_findings(journal.read(), job)
    if not findings and not ACCEPTED.get():
        raise InvalidArgument(Message.of("no finding holds back the updates of job {id}", id=permit_id[:12]))
    require_accepted(findings)
    sign_off = SignOff(folder, session.settings.approvals.people)
    title = Message.of("findings of {job}", job=titled("job", job, permit.title))
    decision = Decision(kind="acceptance", subject=permit_id, title=title)
    if (pending := sign(sign_off, decision, findings)) is not None:
        return pending
    sign_off.first_approvals.remove(decision)
    journal.update(lambda current: acceptance_entries(current, name, ACCEPTED.get()))
    return Outcome(b"", True, 0, True, "", "")
