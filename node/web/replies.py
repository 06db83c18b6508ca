"""The pages that answer a form: a question, a failure, or what the action has done."""

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from starlette.requests import Request

from node.api import Member, NotAccepted, OutcomeUnknown, Question
from node.api.data_results import Erased, Excluded, Joined, Removed, derived_summary, erasure_summary, rebuild_summary
from node.api.joining import Invited
from node.api.network import Vote
from node.api.oversight.purging import summary
from node.api.session import STILL_WAITING
from node.api.tables import DoesNotFit
from node.app.operations.table import OPERATIONS
from node.base.messages import Message
from node.edge.rpc import AWAITS_SECOND, PENDING, DaemonRefused, Outcome
from node.web.confirmations import Confirmation
from node.web.dispatch import Unconfirmed, digest_of, review_without_paths
from node.web.fields import BACK, ORIGIN, SEEN, Fields
from node.web.opt_outs import exclusion_outcome
from node.web.pages import PageData, local_page
from node.web.permissions import without_paths
from node.web.remedies import controls_for

if TYPE_CHECKING:
    from node.tables import Misfit

VIOLATIONS_MAX: Final = 20
JOB_PROPOSALS: Final = (
    "jobs.propose",
    "jobs.propose_draft",
    "jobs.propose_again",
    "jobs.continue_from",
    "jobs.evaluate",
)
DELETIONS: Final = ("member.purge", "data.remove", "data.erase")


@dataclass(frozen=True, slots=True)
class Submission:
    """A form that a user has sent."""

    request: Request
    action: str
    fields: Fields
    said: list[str]
    """Receives what the client says during the action."""

    @property
    def back(self) -> str:
        """The page that follows the action. `{id}` stands for what that creates."""
        return local_page(dict(self.fields).get(BACK, "/"))

    @property
    def origin(self) -> str:
        """The page that has the form."""
        return local_page(dict(self.fields).get(ORIGIN, self.back.replace("{id}", "")))

    @property
    def confirmed(self) -> list[str]:
        """The digests of the questions that the user has confirmed, the latest first."""
        return [value for name, value in self.fields if name == SEEN]

    @property
    def remarks(self) -> list[str]:
        """What the client has said, and is still true after the action."""
        return [remark for remark in self.said if remark != STILL_WAITING]


async def question_page(form: Submission, unconfirmed: Unconfirmed) -> PageData:
    """The question, with a form that sends the fields again."""
    question, review = unconfirmed.question, unconfirmed.question.review
    member = form.request.app.state.member
    needs_two = OPERATIONS[form.action].is_two_person and (await member.status()).get("approvers") == 2
    digests = [digest_of(question), *unconfirmed.answered]
    facts = {
        "question": await _with_agreement_title(member, question),
        "review": review and review_without_paths(form.request, review),
        "needs_two": needs_two and bool(question.rows or review),
        "publishes": bool(question.rows) and not isinstance(question, Confirmation),
        "deletes": form.action in DELETIONS,
        "has_changed": bool(form.confirmed) and form.confirmed[0] not in unconfirmed.answered,
        "action": form.action,
        "fields": [*(field for field in form.fields if field[0] != SEEN), *((SEEN, digest) for digest in digests)],
        "key": secrets.token_urlsafe(16),
        "origin": form.origin,
        "remarks": form.remarks,
    }
    return PageData("question.html", question.words, facts)


async def _with_agreement_title(member: Member, question: Question) -> Question:
    """People know an agreement by its title. Titles need not be unique, so the start of the id stays."""
    if not any(row[0] == "agreement" for row in question.rows):
        return question
    titled: dict[tuple[str, str], tuple[object, ...]] = {
        ("agreement", one["id"]): ("agreement", f"{one['title']} ({one['id'][:8]})")
        for one in await member.agreements.list()
    }
    return replace(question, rows=tuple(titled.get((str(row[0]), str(row[-1])), row) for row in question.rows))


def failure_page(form: Submission, error: Exception) -> PageData:
    """The error, with the controls that it suggests and the way back to the form."""
    remarks, approves = form.remarks, form.action.endswith(".approve")
    if isinstance(error, NotAccepted) and not error.outcome.final:
        why = Message.of("The ledger has not answered yet. The action may still take effect, so don't repeat it.")
        facts: dict[str, Any] = {"why": why, "remarks": remarks, "back": form.back.replace("{id}", "")}
        return PageData("outcome.html", "Not in a block yet", facts)
    if isinstance(error, OutcomeUnknown):
        why = Message.of("The daemon did not answer. The action may still take effect, so check before you repeat it.")
        facts = {"why": why, "remarks": remarks, "back": form.back.replace("{id}", "")}
        return PageData("outcome.html", "Outcome unknown", facts)
    if isinstance(error, DaemonRefused) and approves:
        # The client has already removed the upload that it added to the vault.
        remarks = [remark for remark in remarks if not _suggests_removal(remark)]
    if isinstance(error, DoesNotFit):
        remarks += map(_violation, error.checked.fit.examples[:VIOLATIONS_MAX])
    why = without_paths(form.request, str(error))
    facts = {"why": why, "remarks": remarks, "origin": form.origin}
    if remedies := controls_for(why, form.action):
        # The next attempt asks again only if the remedies change the question.
        facts |= {"remedies": remedies, "fields": form.fields, "approves": approves}
        if all(control.argument == "accept" for control in remedies):
            return PageData("outcome.html", "Your decision is needed", facts)
    return PageData("outcome.html", "Action failed", facts)


async def result_page(form: Submission, arguments: Mapping[str, Any], result: Any, approved_job: str) -> PageData | str:
    """What the action has done, or the address of the next page if there is nothing to say."""
    if isinstance(result, PageData):
        return result
    if isinstance(result, Invited):
        return PageData("invite.html", "Invite created", {"invite": result, "back": form.back})
    remarks, back, code = _remarks(form, arguments, result), form.back, ""
    if isinstance(result, Outcome):
        back = back.replace("{id}", result.id)
        code = result.code
    facts = {"why": "", "remarks": remarks, "back": back.replace("{id}", "")}
    if code == AWAITS_SECOND:
        why = Message.of("Your approval is stored. Nothing takes effect until another approver confirms it.")
        return PageData("outcome.html", "Waiting for a second approver", {**facts, "why": why})
    if form.action in JOB_PROPOSALS:
        return await _job_decided(form.request, result.id, remarks, is_approval=False)
    if approved_job:
        return await _job_decided(form.request, approved_job, remarks, is_approval=True)
    if code == PENDING:
        return PageData("outcome.html", "Stored here, and waiting for the ledger", facts)
    if form.action == "studies.amend" and remarks:
        return PageData("outcome.html", "Amendment proposed", facts)
    if remarks:
        return PageData("outcome.html", "Done", facts)
    return back


async def job_to_approve(request: Request, action: str, arguments: Mapping[str, Any]) -> str:
    """The job that the action would approve, or "". A first approval is listed only until it is confirmed."""
    if action == "jobs.approve":
        return str(arguments["job"])
    if action == "approvals.confirm":
        for first in await request.app.state.member.approvals.list():
            if (first["kind"], first["id"]) == ("job", arguments["approval"]):
                return str(first["subject"])
    return ""


async def _job_decided(request: Request, id_: str, remarks: Sequence[str], *, is_approval: bool) -> PageData:
    """The job's own page cannot take this one's place: it lacks some notes, such as how the data was read."""
    member = request.app.state.member
    job, org = await member.jobs.get(id_), (await member.status())["org"]
    facts = {"job": job, "org": org, "is_approval": is_approval, "remarks": remarks}
    return PageData("job_decided.html", job["name"], facts)


def _remarks(form: Submission, arguments: Mapping[str, Any], result: Any) -> list[str]:
    remarks = form.remarks
    if isinstance(result, Outcome):
        remarks += _unread_notes(form.request, result)
    if isinstance(result, Vote):
        remarks += result.outcome.notes
    if isinstance(result, Excluded):
        remarks[:0] = exclusion_outcome(arguments["name"], result)
    if isinstance(result, Joined):
        remarks.insert(0, derived_summary(arguments["name"], result))
    if form.action == "data.add":
        added = Message.of("Added {name} to your vault and registered it on the ledger.", name=arguments["name"])
        remarks.insert(0, added)
    if isinstance(result, Removed):
        remarks += _deletion_notes(result)
    if isinstance(result, Erased):
        remarks += [*erasure_summary(result), *result.unreachable]
    if form.action == "data.rebuild":
        remarks += [rebuild_summary(name, joined) for name, joined in result.items()]
    if form.action == "member.purge":
        remarks.append(summary(result))
    if form.action == "agreements.check_document" and result["document"]:
        remarks.append(Message.of("This is the document that the agreement cites."))
    return remarks


def _unread_notes(request: Request, outcome: Outcome) -> list[str]:
    """The outcome's notes, without those of the review that the user has just confirmed."""
    question: Question | None = getattr(request.state, "confirmed", None)
    read = question.notes if question is not None and question.review is not None else ()
    return [note for note in outcome.notes if note not in read]


def _violation(misfit: "Misfit") -> str:
    """Where a table violates its schema."""
    if misfit.row is None:
        return Message.of("Column {column}: {problem}", column=misfit.column, problem=misfit.words)
    if not misfit.column:
        return Message.of("Row {row}: {problem}", row=misfit.row, problem=misfit.words)
    return Message.of(
        "Row {row}, column {column}: {problem}", row=misfit.row, column=misfit.column, problem=misfit.words
    )


def _suggests_removal(note: str) -> bool:
    return any((part.kind, part.name) == ("command", "data remove") for _, part in Message(note).walk())


def _deletion_notes(removed: Removed) -> list[str]:
    notes = []
    for each in (removed, *removed.derived):
        notes.append(Message.of("Deleted version {version} of {name}.", version=each.version, name=each.name))
        if each.strays.fault:
            notes.append(
                Message.of(
                    "Could not delete its chunks: {error}. The operator can retry on the server: {lepton data verify}",
                    error=each.strays.fault,
                )
            )
    return notes
