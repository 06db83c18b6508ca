"""Decides whether the caller's approval takes effect. Every decision passes through `SignOff.require`.

- With `[approvals] people = 2`, it needs an equal approval by another person, and neither may be the proposer.
- With one person, the proposer may approve only as an administrator, or with a command on the server.
- Each approver must have accepted the findings that stop it. Two approvers must accept the same ones.
- Another purpose for a data set is accepted once, so the journal keeps that acceptance for later decisions.
"""

import time
from collections.abc import Sequence
from functools import partial
from typing import Final, Literal

from node.app.consent.entries.purposes import accepted_purposes
from node.app.consent.lifecycle.in_progress import OVERTAKEN, later_stops
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import ACCEPTED_EVENT, AuditTrail, TrailUnwritable
from node.app.folder.first_approvals import SERVER, Decision, FirstApproval, FirstApprovals, Proposers
from node.app.folder.settings import Folder
from node.app.folder.users import OWNER, Users
from node.app.text.words import word
from node.base.findings.acceptance import ACCEPTED, stop_message, unaccepted
from node.base.messages import Message
from node.edge.rpc import AWAITS_SECOND, OperatorRefusal, Outcome
from node.edge.rpc.actor import Actor, caller
from node.edge.rpc.remarks import REMARKS

WAITING: Final = "Waiting for a second approver"
WAITING_MAX: Final = 1_000
_REPEATED: Final = Message.of(
    "You have already approved this, so nothing was changed. The second approver must be another person."
)


class AwaitsSecond(Exception):
    """The approval was stored, and has no effect until a second person repeats it."""

    def __init__(self, decision: Decision, notes: Sequence[str]) -> None:
        reason = f"{WAITING}: {decision.title}. Nothing takes effect until another approver confirms it."
        super().__init__(reason)
        self.outcome = Outcome(b"", False, 0, False, AWAITS_SECOND, reason, tuple(notes))


def person_of(actor: Actor) -> str:
    """Whoever can run a command can also create the link without a name, so both are one person."""
    return SERVER if actor.via == "command" or actor.name == OWNER else actor.name


class SignOff:
    """One member's rule. Methods block."""

    def __init__(self, folder: Folder, people: int) -> None:
        self.folder = folder
        self.needs_two = people > 1
        self.first_approvals = FirstApprovals(folder)
        self.proposers = Proposers(folder)
        self._trail = AuditTrail(folder)
        self._users = Users(folder)

    def drop_outdated(self, *, is_restored: bool) -> None:
        """At the daemon's start. A backup may have first approvals that were refused since."""
        if is_restored or not self.needs_two:
            why = "the member was restored, or no longer needs two people"
            self.first_approvals.drop(lambda _: True, why, by_daemon=True)

    def is_barred(self, subject: str) -> bool:
        """Whether the caller proposed this, and therefore may neither approve it nor read its notes on the data."""
        actor = caller()
        if not self.needs_two and (actor.is_admin or person_of(actor) == SERVER):
            return False
        return self.is_caller(self.proposers.get(subject))

    def require_not_proposer(self, subject: str) -> None:
        """Raises `OperatorRefusal` if the caller proposed this, and may not approve it."""
        if not self.is_barred(subject):
            return
        others = Message.of("two other approvers") if self.needs_two else Message.of("another approver")
        shared = (
            ""
            if person_of(caller()) != SERVER
            else Message.of(" (all commands and links without a name are one person)")
        )
        raise OperatorRefusal(
            Message.of(
                "you proposed this{shared}, so you cannot approve it or review it with data; ask {others}",
                shared=shared,
                others=others,
            )
        )

    def begin_review(self, kind: Literal["study", "job", "linkage"], subject: str, data: str, **asked: object) -> None:
        """Authorize and audit a check of data against a proposal, before any row is read. Raises `OperatorRefusal`.

        A proposal can be written so that the check's notes and errors reveal single rows, even if no approval follows.
        `data` is empty if the data of an earlier approval is reused. `asked` describes a check that no proposal does.
        """
        self.require_not_proposer(subject)
        try:
            self._trail.require("data-reviewed", actor=caller(), data=data or None, **{str(kind): subject}, **asked)
        except TrailUnwritable as error:
            raise OperatorRefusal(Message.of("cannot record the review of your data: {error}", error=error)) from error

    def require(self, decision: Decision, notes: Sequence[str] = ()) -> None:
        """Return if the decision may take effect; then call `first_approvals.remove`, so that it does only once.

        Raises `AwaitsSecond` or `OperatorRefusal`.
        """
        decision = decision.accepting(ACCEPTED.get())
        try:
            self.require_not_proposer(decision.subject)
            if findings := unaccepted(notes, decision.accepted):
                raise OperatorRefusal(stop_message(findings))
            if any(stop.name.subject == decision.subject for stop in later_stops()):
                raise OperatorRefusal(OVERTAKEN)
            first = self.first_approvals.get(decision)
            is_same = first is not None and first.decision.id == decision.id
            if REMARKS.get().confirms not in ("", decision.id if is_same else ""):
                raise OperatorRefusal(
                    Message.of(
                        "nothing was approved: the first approval has ended, or its data has changed since; "
                        "approve {title} anew",
                        title=decision.title,
                    )
                )
            if self.needs_two and first is not None and is_same and self.is_caller(first.person):
                if REMARKS.get().confirms:
                    raise OperatorRefusal(
                        Message.of("you gave the first approval, so another approver must give the second")
                    )
                raise AwaitsSecond(decision, (*notes, _REPEATED))
            if comment := REMARKS.get().comment:
                self._trail.require("commented", actor=caller(), **decision.trail_fields, comment=comment)
            if decision.accepted:
                self._trail.require(ACCEPTED_EVENT, actor=caller(), **decision.trail_fields, accepted=decision.accepted)
            if self.needs_two:
                if first is None or not is_same:
                    raise self._store(decision, first, notes)
                self._trail.require("approved-second", actor=caller(), **decision.trail_fields, first=first.name)
            if decision.accepted:
                journal_of(self.folder).reconcile(partial(accepted_purposes, notes))
        except (OSError, TrailUnwritable) as error:
            raise OperatorRefusal(Message.of("cannot record the approval: {error}", error=error)) from error

    def is_caller(self, person: str | None) -> bool:
        """A name of single sign-on may have become an alias since it was stored."""
        return person is not None and person_of(caller()) in (person, self._users.resolve(person))

    def _store(self, decision: Decision, earlier: FirstApproval | None, notes: Sequence[str]) -> AwaitsSecond:
        actor, comment, remarks = caller(), REMARKS.get().comment, []
        if earlier is None and len(self.first_approvals.all()) >= WAITING_MAX:
            raise OperatorRefusal(
                Message.of(
                    "{count:,} approvals wait for a second person; confirm or discard some first", count=WAITING_MAX
                )
            )
        if earlier is not None:
            terms = Message("; ").join(Message(word(label), ": ", text) for label, text in earlier.decision.terms)
            remarks = [
                Message.of(
                    "This replaces the approval by {name}, whose data or options differ ({terms}).",
                    name=earlier.name,
                    terms=terms,
                )
            ]
        self._trail.require("approved-first", actor=actor, **decision.trail_fields)
        person = person_of(actor)
        name = Message.of("{name} (on the server)", name=actor.name) if person == SERVER else actor.name
        time_ms = time.time_ns() // 1_000_000
        self.first_approvals.put(
            FirstApproval(
                decision=decision, person=person, name=name, time_ms=time_ms, comment=comment, notes=(*notes,)
            )
        )
        return AwaitsSecond(decision, (*notes, *remarks))
