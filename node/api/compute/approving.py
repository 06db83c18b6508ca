"""An approver's decision on a remote user's task."""

from node.api.compute.submission_text import find_submission, submission_rows
from node.api.oversight.signing_off import sign
from node.api.session import Session
from node.app.authoring.files.program_table import source_fields
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.first_approvals import Decision, FirstApprovals
from node.app.folder.settings import Folder
from node.app.tasks.allowlist import Programs
from node.app.tasks.policy import may_run
from node.app.tasks.submissions import Submissions
from node.edge.rpc import Outcome
from node.edge.rpc.actor import caller
from node.learning.spec.models import Program

DONE = Outcome(b"", True, 0, True, "", "")
"""These decisions have no transaction."""


def approve(session: Session, prefix: str) -> Outcome:
    """Allow the program, and one run on the data sets of this member that the task names. Blocking."""
    folder = Folder(session.folder)
    submissions, trail, programs = Submissions(folder), AuditTrail(folder), Programs(folder)
    submission = find_submission(submissions.waiting(), prefix)
    id_, digest = submission["id"], submission["program"]
    if submission["own_data"]:
        title = f"task {submission['name']} of {submission['user']}"
        decision = Decision(kind="submission", subject=id_, title=title, terms=tuple(submission_rows(submission)))
        sign_off = SignOff(folder, session.settings.approvals.people)
        if (pending := sign(sign_off, decision)) is not None:
            return pending
        trail.require(
            "task-approved", actor=caller(), user=submission["user"], data=submission["own_data"], sha256=digest
        )
        sign_off.first_approvals.remove(decision)
        submissions.approve(id_)
    if not may_run(programs, digest, on_data=bool(submission["data"])):
        trail.require("program-allowed", actor=caller(), sha256=digest)
        programs.allow(Program.model_validate({"kind": "program", **source_fields(submission["source"])}))
    submissions.remove(id_)
    return DONE


def refuse(session: Session, prefix: str) -> Outcome:
    """Drop a submission, with its first approval. Blocking."""
    folder = Folder(session.folder)
    submissions = Submissions(folder)
    submission = find_submission(submissions.waiting(), prefix)
    submissions.remove(submission["id"])
    FirstApprovals(folder).drop(lambda first: first.decision.subject == submission["id"], "the task was refused")
    AuditTrail(folder).record("task-refused", actor=caller(), user=submission["user"], sha256=submission["program"])
    return DONE
