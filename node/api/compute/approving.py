"""An approver's decision on a remote user's task."""

import time
from dataclasses import replace
from functools import partial

from node.api.compute.stores import submissions_of
from node.api.compute.submission_text import find_id, find_submission, submission_rows
from node.api.datasets.versions import outdated_findings
from node.api.errors import InvalidArgument
from node.api.oversight.signing_off import sign
from node.api.oversight.stopping import shown_to
from node.api.session import Session
from node.app.authoring.files.program_table import source_fields
from node.app.consent.entries.purposes import purpose_findings
from node.app.consent.entries.task_approvals import (
    ApprovalTerms,
    ApprovedVersion,
    approval_terms,
    new_approval,
    unused_approval,
)
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.first_approvals import Decision, FirstApprovals
from node.app.folder.settings import Folder
from node.app.tasks.allowlist import Programs
from node.app.tasks.policy import may_run
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits import Journal, Kind, Permit, Stop
from node.edge.rpc import Outcome
from node.edge.rpc.actor import caller
from node.edge.rpc.compute_shapes import Submission
from node.learning.spec.models import Program

DONE = Outcome(b"", True, 0, True, "", "")
"""These decisions have no transaction."""


def approve(session: Session, prefix: str) -> Outcome:
    """Allow the program, and one run on the versions of this member's data that the submission names. Blocking."""
    folder = Folder(session.folder)
    submissions, trail, programs = submissions_of(session), AuditTrail(folder), Programs(folder)
    submission = find_submission(submissions.waiting(), prefix)
    id_, digest = submission["id"], submission["program"]
    if submission["own_data"]:
        if not submission["versions"]:
            raise InvalidArgument(
                Message.of("this task was listed without the versions of its data; ask its user to run it again")
            )
        title = Message.of("task {name} of {user}", name=submission["name"], user=submission["user"])
        decision = Decision(kind="submission", subject=id_, title=title, terms=tuple(submission_rows(submission)))
        sign_off = SignOff(folder, session.settings.approvals.people)
        findings = [*_other_purposes(session, submission), *outdated_findings(session, submission["own_data"])]
        if (pending := sign(sign_off, decision, findings)) is not None:
            return pending
        trail.require(
            "task-approved", actor=caller(), user=submission["user"], data=submission["own_data"], sha256=digest
        )
        sign_off.first_approvals.remove(decision)
        journal_of(folder).update(partial(_approval, submission, title))
    if not may_run(programs, digest, on_data=bool(submission["data"])):
        trail.require("program-allowed", actor=caller(), sha256=digest)
        programs.allow(Program.model_validate({"kind": "program", **source_fields(submission["source"])}))
    submissions.remove(id_)
    return DONE


def refuse(session: Session, prefix: str) -> Outcome:
    """Drop a submission with its first approval, and stop its approvals, also those of ended tasks. Blocking."""
    folder = Folder(session.folder)
    submissions, journal = submissions_of(session), journal_of(folder)
    approvals = journal.read().permits(Kind.RUN)
    tasks = {one["id"]: (one["user"], one["program"]) for one in submissions.waiting()}
    for approval in approvals:
        terms = approval_terms(approval)
        tasks[approval.family] = terms.user, terms.program.hex()
    id_ = find_id(tasks, prefix)
    reason = "the task was refused"
    if stops := [Stop(one.name, reason, person=caller().name) for one in approvals if one.family == id_]:
        journal.append(*stops)
    submissions.remove(id_)
    FirstApprovals(folder).drop(lambda first: first.decision.subject == id_, reason)
    user, program = tasks[id_]
    AuditTrail(folder).record("task-refused", actor=caller(), user=user, sha256=program)
    return DONE


def _other_purposes(session: Session, submission: Submission) -> list[str]:
    """A task on this member's own data needs no purpose, but one that it states must fit."""
    if not submission["purpose"]:
        return []
    with shown_to(session) as shown:
        stored = [version for data in submission["own_data"] for version in shown.stored(data)]
        named = [each for each in stored if each.root.hex() == submission["fingerprints"].get(each.data)]
        return purpose_findings(shown, named, submission["purpose"])


def _approval(submission: Submission, title: str, journal: Journal) -> list[Permit]:
    """Approvals don't add up: a submission that already has one waits only for its program."""
    if unused_approval(journal, submission["id"], _now_ms()) is not None:
        return []
    versions = tuple(
        ApprovedVersion(data, number, Digest(bytes.fromhex(submission["fingerprints"][data])))
        for data, number in submission["versions"].items()
    )
    terms = ApprovalTerms(submission["user"], Digest(bytes.fromhex(submission["program"])), versions)
    return [replace(new_approval(journal, submission["id"], title, terms, _now_ms()), person=caller().name)]


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
