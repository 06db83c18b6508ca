"""Approvals that wait for a second person."""

import builtins
from collections.abc import Awaitable, Sequence
from typing import TypedDict

from node.api.errors import InvalidArgument
from node.api.oversight.comments import commenting
from node.api.session import Question, Session, accepted, run_in_thread
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.folder.first_approvals import Decision, FirstApproval, FirstApprovals
from node.app.folder.settings import Folder
from node.app.text.timestamps import iso
from node.app.text.words import word
from node.base.findings.acceptance import ACCEPTED, FindingError, accepting, how_to_accept, is_accepted, unaccepted
from node.base.messages import Message, without_label
from node.edge.rpc import Outcome, topics


class WaitingApproval(TypedDict):
    """A decision that one person has approved. Only approvers may see it, because the options may quote the data."""

    id: str
    kind: str
    subject: str
    """The id of the job, study, query, request, agreement or task, if there is one."""
    what: str
    first: str
    """Who approved it."""
    since_ms: int
    terms: dict[str, str]
    """The data and the options."""
    comment: str
    notes: list[str]


class Approvals:
    """The second approval under `[approvals] people = 2`. See docs/people.md#two-approvers.

    Methods identify a first approval by its id, by the id of its job, study or other subject, or by a unique prefix.

    Example::

        for waiting in await member.approvals.list():
            print(waiting["what"], waiting["first"], waiting["terms"])
        await member.approvals.confirm("5be1")
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    @property
    def _store(self) -> FirstApprovals:
        return FirstApprovals(Folder(self._session.folder))

    async def list(self) -> builtins.list[WaitingApproval]:
        """List the decisions that wait for a second approver, oldest first."""
        return [_document(first) for first in await self._waiting()]

    async def confirm(self, approval: str, *, comment: str = "", accept: Sequence[str] = ()) -> Outcome:
        """Approve exactly what the first approver did, after confirmation. `comment` goes to the audit trail.

        `accept` must have the findings that the first approver has accepted. See docs/findings.md.

        Raises:
            FindingError: The first approver has accepted a finding that `accept` lacks.
            DaemonRefused: You proposed it, or its data has changed since.
        """
        first = await self._find(approval)
        with accepting(accept):
            _require_same_acceptances(first)
        with accepting(first.decision.accepted):
            return await self._confirm(first, comment)

    async def _confirm(self, first: FirstApproval, comment: str) -> Outcome:
        # Imported lazily: listing the approvals needs no statistics code.
        from node.api.reviews.questions import second_review
        from node.api.study.text import WITHOUT_ALLOWED

        notes = (*(Message(word(label), ": ", text) for label, text in described(_document(first))), *first.notes)
        notes += await self._warnings(first.decision)
        allows_without = WITHOUT_ALLOWED in notes
        review = await second_review(self._session, first, described(_document(first)), allows_without=allows_without)
        words = Message.of("Give the second approval to {title}?", title=first.decision.title)
        parties = await self._parties(first.decision)
        self._session.confirm(Question(words=words, notes=notes, review=review, parties=parties))
        with commenting(comment, confirms=first.decision.id):
            return accepted(await self._repeat(first.decision))

    async def discard(self, approval: str) -> WaitingApproval:
        """Drop a first approval, and return it. Unlike a refusal, this tells the other members nothing."""
        first = await self._find(approval)
        await run_in_thread(
            lambda: self._store.drop(lambda other: other.decision == first.decision, "it was discarded")
        )
        return _document(first)

    async def _waiting(self) -> builtins.list[FirstApproval]:
        ids = {entry["id"] for entry in (await self._session.client.status()).get("first_approvals", ())}
        return [first for first in await run_in_thread(self._visible) if first.decision.id in ids]

    def _visible(self) -> builtins.list[FirstApproval]:
        """All first approvals, without the notes on the caller's own proposals. Blocking."""
        sign_off = SignOff(Folder(self._session.folder), people=2)
        return [
            first.model_copy(update={"notes": ()}) if sign_off.is_barred(first.decision.subject) else first
            for first in self._store.all()
        ]

    async def _find(self, text: str) -> FirstApproval:
        waiting = await self._waiting() if text else []
        matches = [one for one in waiting if one.decision.id.startswith(text) or one.decision.subject.startswith(text)]
        if len(matches) != 1:
            problem = Message.of("no first approval matches")
            if matches:
                problem = Message.of("{count} first approvals match", count=len(matches))
            raise InvalidArgument(
                Message.of("{problem} {text!r}; to list them: {lepton approval list}", problem=problem, text=text)
            )
        return matches[0]

    async def _warnings(self, decision: Decision) -> tuple[str, ...]:
        """What the first approver's confirmation said besides the notes on the data."""
        # Imported lazily: listing the approvals needs no statistics code.
        from node.api.contracts import second_notes
        from node.api.stats import Stats
        from node.api.studies import Studies
        from node.api.study.text import disclosures
        from node.app.text.query_text import query_text
        from node.ledger.audit import payload_of

        if decision.kind == "contract":
            arguments = decision.arguments
            call = payload_of(arguments["contract"], arguments["method"], bytes.fromhex(arguments["payload"]))
            return await run_in_thread(lambda: second_notes(self._session, call.rules))
        if decision.kind == "query":
            query = await Stats(self._session).get(decision.subject)
            return Message.of(
                "{analyst} asks: {query}", analyst=query["analyst"], query=query_text(query["query"])
            ), *filter(None, [query["decision"]])
        if decision.kind not in ("study", "allow-without"):
            return ()
        study = await Studies(self._session).get(decision.subject)
        kinds = [one.decision.kind for one in await self._waiting() if one.decision.subject == decision.subject]
        allows = "allow-without" in kinds or self._session.settings.org in study["allow_without"]
        return tuple(disclosures(study, allows_without=allows))

    async def _parties(self, decision: Decision) -> tuple[str, ...]:
        """Who takes part in the agreement, grant or contract that a decision publishes; empty for other kinds."""
        # Imported lazily: they load every contract.
        from node.ledger.audit import payload_of
        from node.ledger.contracts import access, agreements, rules, sharing

        arguments = decision.arguments
        if "payload" not in arguments:
            return ()
        match payload_of(arguments["contract"], arguments["method"], bytes.fromhex(arguments["payload"])):
            case agreements.Terms(parties=parties):
                return parties
            case agreements.Sign():
                (agreement,) = await self._session.client.query(topics.AGREEMENTS, agreement=decision.subject)
                return tuple(agreement["parties"])
            case access.Grant():
                (request,) = await self._session.client.query(topics.ACCESS, request=decision.subject)
                return (request["requester"],)
            case sharing.Authorize(recipient=recipient) | access.GrantAgreed(recipient=recipient):
                return (recipient,)
            case rules.Deploy() | rules.Upgrade():
                return (self._session.settings.org,)
        return ()

    def _repeat(self, decision: Decision) -> Awaitable[Outcome]:
        client, arguments = self._session.client, dict(decision.arguments)
        if "payload" in arguments:
            return client.submit(arguments["contract"], arguments["method"], bytes.fromhex(arguments["payload"]))
        id_ = bytes.fromhex(decision.subject)
        if decision.kind == "task":
            return run_in_thread(lambda: self._release(decision.subject))
        if decision.kind == "submission":
            from node.api.compute.approving import approve

            return run_in_thread(lambda: approve(self._session, decision.subject))
        if decision.kind == "permit":
            from node.api.permits import confirm_as_second

            return run_in_thread(lambda: confirm_as_second(self._session, decision.subject, arguments.get("version")))
        if decision.kind == "acceptance":
            from node.api.oversight.late_acceptance import accept_findings

            return run_in_thread(lambda: accept_findings(self._session, decision.subject))
        if decision.kind == "query":
            return client.approve_query(id_)
        if decision.kind == "linkage":
            return client.approve_linkage(id_, arguments["options"])
        arguments["basis"] = bytes.fromhex(arguments["basis"])
        return client.approve(id_, **arguments) if decision.kind == "job" else client.approve_study(id_, **arguments)

    def _release(self, task: str) -> Outcome:
        from node.api.tasks import Tasks

        return Tasks(self._session).release(task)


def _require_same_acceptances(first: FirstApproval) -> None:
    missing = [acceptance for acceptance in first.decision.accepted if not is_accepted(acceptance, ACCEPTED.get())]
    if not missing:
        return
    reason = Message.error(
        "accepted-by-first",
        "{first} has accepted {findings}, and both approvers must",
        first=first.name,
        findings=", ".join(missing),
    )
    causes = [without_label(note) for note in unaccepted(first.notes, ACCEPTED.get())]
    raise FindingError(Message("\n").join([reason, *causes, how_to_accept(missing)]))


def described(waiting: WaitingApproval) -> list[tuple[str, str]]:
    """What the second approver reads, as labels and texts."""
    rows = [("approved by", Message(waiting["first"], ", ", iso(waiting["since_ms"]))), *waiting["terms"].items()]
    return [(label, text) for label, text in (*rows, ("comment", waiting["comment"])) if text]


def _document(first: FirstApproval) -> WaitingApproval:
    decision = first.decision
    return {
        "id": decision.id,
        "kind": decision.kind,
        "subject": decision.subject,
        "what": decision.title,
        "first": first.name,
        "since_ms": first.time_ms,
        "terms": dict(decision.terms),
        "comment": first.comment,
        "notes": [*first.notes],
    }
