"""Confirms what only the ledger shows. The entries that a person has read are exactly those that are stored."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from node.api.errors import InvalidArgument
from node.api.oversight.permit_notes import consequences
from node.api.oversight.permit_text import Row, limits_text, one_line, summary_of, summary_rows, term_rows
from node.api.oversight.permit_titles import described_label
from node.api.oversight.signing_off import sign
from node.api.session import Question
from node.app.consent.entries.scopes import covered_columns, scopes_of
from node.app.consent.entries.sharing_review import SharingReview
from node.app.consent.lifecycle.overview import Item, label_of, stop_of
from node.app.consent.lifecycle.reach import Reach
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.first_approvals import Decision
from node.app.folder.settings import Folder
from node.app.text.grant_text import OUTSIDE_AGREEMENT
from node.app.text.timestamps import iso
from node.app.text.words import word
from node.base.codec import encode
from node.base.crypto import digest
from node.base.messages import Message, edited
from node.core.permits import Entry, Journal, Kind, Permit, Release
from node.core.permits.slots import OutsideSlot, ScopeSlot
from node.edge.rpc import Outcome
from node.edge.rpc.actor import caller

_ADVICE: Final = {
    Kind.MEMBER: Message.of(
        "Call that member, and compare these keys with its output of `{lepton card elsewhere}`. Their holder gets "
        "everything that your permits allow that member."
    ),
    Kind.AUTOMATIC: Message.of(
        "Your access rules will grant this member's requests for the data set without a person."
    ),
}
_OTHER_ADVICE: Final = Message.of(
    "Other members can forge this record. Confirm it only if your organisation has decided it."
)


@dataclass(frozen=True, slots=True)
class Confirmation:
    """The entries that confirm `permit`, and their description."""

    permit: Permit
    entries: tuple[Entry, ...]
    decision: Decision
    notes: tuple[str, ...]
    """What it may set off. The outcome repeats them, because `--yes` skips the question."""
    findings: tuple[str, ...] = ()

    @property
    def question(self) -> Question:
        """The dashboard binds an answer to the question's text, so that includes the digest of the entries."""
        rows = (*self.decision.terms, ("digest", self.decision.content))
        notes = (*(Message(described_label(label), ": ", text) for label, text in rows), *self.findings)
        return Question(words="Confirm this permit?", notes=notes)

    def store(self, folder: Folder, people: int) -> Outcome:
        """Blocks. Raises `DaemonRefused`, `InvalidArgument`, `TrailUnwritable` or `OSError`."""
        sign_off = SignOff(folder, people)
        if (pending := sign(sign_off, self.decision, self.findings)) is not None:
            return pending
        self._require_unchanged(journal_of(folder).read())
        fields = trail_fields(self.permit)
        AuditTrail(folder).require("permit-confirmed", actor=caller(), **fields, digest=self.decision.content)
        sign_off.first_approvals.remove(self.decision)
        journal_of(folder).update(self._new_entries)
        return Outcome(b"", True, 0, True, "", "", self.notes)

    def _new_entries(self, journal: Journal) -> Iterator[Entry]:
        self._require_unchanged(journal)
        for entry in self.entries:
            if not isinstance(entry, Release):
                yield replace(entry, person=caller().name, time_ms=0)
            elif journal.release(entry.slot) is None:
                yield entry

    def _require_unchanged(self, journal: Journal) -> None:
        if _content(journal, self.entries) != self.decision.content:
            raise InvalidArgument(
                Message.error(
                    "permit-changed",
                    "nothing was confirmed, because the permit was stopped or changed meanwhile; check it with: "
                    "{lepton permit show} {id}",
                    id=self.permit.name.id[:12],
                )
            )


def prepare(
    reach: Reach,
    permit: Permit,
    entries: tuple[Entry, ...],
    claims: Sequence[Permit],
    reviews: Sequence[SharingReview] = (),
    version: int | None = None,
) -> Confirmation:
    """Describe the entries that confirm a permit, or extend it to a `version`.

    `reviews` are those of the scopes among them. `claims` has everything that waits for confirmation.
    """
    journal = reach.journal
    content = _content(journal, entries)
    rows = _rows(reach, permit)
    extension: list[Row] = []
    if version is not None:
        later = "" if reviews[0].scope.last is not None else word(", and later ones with no further column")
        extension.append(
            ("extension", Message.of("It will also cover version {number}{later}.", number=version, later=later))
        )
        scopes = scopes_of(journal, permit.name, reviews[0].data)
        # The columns of an extension to one other version are new to this one.
        known = covered_columns(scope for scope in scopes if scope.last is None)
        reviewed = reviews[0].scope.columns or ()
        further = [] if known is None else [name for name in reviewed if name not in known]
        if further:
            extension.append(("further columns", one_line(", ".join(further))))
    rows += extension
    rows += [(f"columns of {review.data}", edited(review.columns_text, one_line)) for review in reviews]
    brought = {entry.name: entry for entry in entries if isinstance(entry, Permit)}
    for name in permit.requires:
        required = brought.get(name) or journal.permit(name)
        if required is None:
            raise InvalidArgument(
                Message.error(
                    "permit-required",
                    "it needs {permit}, which is not in force; see: {lepton permit list} --all",
                    permit=label_of(name),
                )
            )
        prefix = "also confirms" if name in brought else "requires"
        rows += [(f"{prefix} ({label})", text) for label, text in _rows(reach, required)]
    if permit.name.kind is Kind.BUDGET and (own := journal.permit(permit.name)) is not None:
        rows.append(("replaces", limits_text(summary_of(reach, Item(own, "active")))))
    if permit.name.kind is Kind.MEMBER and (pinned := journal.last(permit.name)) is not None:
        keys = dict(term_rows(pinned))
        rows.append(
            (
                "last accepted",
                Message.of(
                    "organisation key {key}, sequence {sequence}",
                    key=keys["organisation key"],
                    sequence=keys["sequence"],
                ),
            )
        )
    if (stop := stop_of(journal, permit.name)) is not None:
        rows.append(
            (
                "earlier stop",
                Message.of(
                    "This undoes the stop of {time} ({reason}).", time=iso(stop.time_ms), reason=one_line(stop.reason)
                ),
            )
        )
    if any(isinstance(entry, Release) and OutsideSlot.parse(entry.slot) for entry in entries):
        rows.append(("exception", OUTSIDE_AGREEMENT))
    notes = tuple(edited(note, one_line) for note in consequences(journal, permit, claims))
    rows += [("effect", note) for note in notes]
    if version is None:
        rows.append(("before you confirm", _ADVICE.get(permit.name.kind, _OTHER_ADVICE)))
    title = Message.of("confirmation of {permit}", permit=label_of(permit.name))
    arguments = {"version": version}
    decision = Decision(
        kind="permit", subject=permit.name.id, title=title, terms=tuple(rows), content=content, arguments=arguments
    )
    findings = tuple(finding for review in reviews for finding in review.findings)
    notes += tuple(Message(word(label.capitalize()), ": ", text) for label, text in extension)
    return Confirmation(permit, entries, decision, notes, findings)


def trail_fields(permit: Permit) -> dict[str, object]:
    """What identifies a permit in the audit trail."""
    kind = permit.name.kind.name.lower()
    fields: dict[str, object] = {"permit": permit.name.id, "kind": kind, "name": permit.title}
    if permit.data:
        fields["data"] = permit.data
    if len(permit.orgs) == 1:
        fields["org"] = permit.orgs[0]
    if permit.name.id == permit.name.subject:
        fields[kind] = permit.name.id
    return fields


def _rows(reach: Reach, permit: Permit) -> list[Row]:
    return [*summary_rows(summary_of(reach, Item(permit, "unconfirmed"))), *term_rows(permit)]


def _content(journal: Journal, entries: tuple[Entry, ...]) -> str:
    """It covers the length of each history, so that an earlier answer cannot undo a later stop."""
    parts = []
    for entry in entries:
        if isinstance(entry, Permit):
            parts += [encode(entry), len(journal.history(entry.name)).to_bytes(8)]
        elif isinstance(entry, Release) and ScopeSlot.parse(entry.slot):
            parts.append(encode(entry))
    return digest("lepton/confirmation", *parts).hex()
