"""Once an owner has signed an agreement on a data set, its other parties get new access only under one in force.

That includes its copies, and the data sets that are derived from it.

Drafting is signing. The limit outlasts the agreement, because an expiry or a withdrawal must not widen access. Only a
person can grant outside it, which the journal records. The ledger's agreements count beside the journal's, because
they can only restrict, and a restored journal may lack some.
"""

from collections.abc import Iterator
from functools import cached_property

from node.app.consent.entries.grant_terms import stated_terms
from node.app.consent.entries.shown import Shown, id_in
from node.base.codec import decode
from node.base.messages import Message
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Kind, Permit, Release
from node.core.permits.slots import OutsideSlot
from node.ledger.contracts import access, agreements
from node.ledger.contracts.access.validation import all_agreements


class AgreementLimit:
    """Reads all agreements once, so use it for one state."""

    def __init__(self, shown: Shown) -> None:
        self._shown = shown

    def applies(self, data: str, org: OrgId) -> bool:
        """Whether the member needs an agreement in force for new access to the data set."""
        return bool(self._agreements(data, org))

    def is_exceeded_by(self, grant: Permit) -> bool:
        """Whether a grant needs an agreement, but has neither one nor a person's exception."""
        if stated_terms(grant).agreement is not None:
            return False
        if self._shown.journal.release(_exception(grant).slot) is not None:
            return False
        return self.applies(grant.data[0], grant.orgs[0])

    def exceptions(self, grant: Permit) -> Iterator[Release]:
        """The entry for a person's decision to grant outside the agreements, if the grant needs one."""
        if self.is_exceeded_by(grant):
            yield _exception(grant)

    def explanation(self, data: str, org: OrgId, now_ms: int) -> str | None:
        """For a use that no agreement in force covers: why that matters, and the remedy. None if it doesn't matter."""
        signed = self._agreements(data, org)
        if not signed:
            return None
        id_ = max(
            signed, key=lambda id_: (data in signed[id_].data, self._relevance(id_, now_ms), signed[id_].expires_ms)
        )
        return Message.error(
            "agreement-needed",
            "{org} gets {data} only under an agreement in force, but agreement {id} {state}",
            org=org,
            data=data,
            id=id_.hex()[:8],
            state=self._state(id_, data, org, now_ms),
        )

    def why_closed(self, data: str, org: OrgId, now_ms: int) -> str | None:
        """The `explanation`, unless an agreement in force can give the member access."""
        for id_, terms in self._agreements(data, org).items():
            record = self._records.get(id_)
            is_in_force = record is not None and agreements.why_not_in_force(record, time_ms=now_ms) is None
            if is_in_force and data in terms.data and org in (terms.recipients or terms.parties):
                return None
        return self.explanation(data, org, now_ms)

    @cached_property
    def _records(self) -> dict[Digest, agreements.Agreement]:
        return dict(all_agreements(self._shown.state))

    def _agreements(self, data: str, org: OrgId) -> dict[Digest, agreements.Terms]:
        """Those on the data set's rows that its owner has signed, and to which the member is a party."""
        signed = {id_: each.terms for id_, each in self._records.items() if data_owner(data) not in each.missing}
        for permit in self._shown.journal.permits(Kind.AGREEMENT, stopped=True):
            signed[id_in(permit.name.subject)] = decode(agreements.Terms, permit.terms)
        with_member = {id_: terms for id_, terms in signed.items() if org in terms.parties}
        if not with_member:
            return {}
        origins = self._origins(data)
        return {id_: terms for id_, terms in with_member.items() if not origins.isdisjoint(terms.data)}

    def _origins(self, data: str) -> set[str]:
        """The data set, and its owner's others whose rows it has: as a copy, by derivation, or both."""
        origins: set[str] = set()
        pending = {data}
        while pending:
            origins |= pending
            sources = {each.data for name in pending for each in self._shown.journal.lineage.origins(name)}
            contents = {content for name in pending for content in self._contents.get(name, ())}
            copies = {name for name, own in self._contents.items() if own & contents}
            pending = {name for name in sources | copies if data_owner(name) == data_owner(data)} - origins
        return origins

    @cached_property
    def _contents(self) -> dict[str, set[bytes]]:
        """The keyed hashes of each data set's versions, even of removed ones."""
        contents: dict[str, set[bytes]] = {}
        for version in [] if self._shown.records is None else self._shown.records.history():
            if version.fingerprint:
                contents.setdefault(f"{self._shown.org}/{version.name}", set()).add(version.fingerprint)
        return contents

    def _relevance(self, id_: Digest, now_ms: int) -> int:
        """An agreement that lacks only a signature has the easiest remedy, and one that has ended the hardest."""
        record = self._records.get(id_)
        if record is None or record.withdrawn is not None or now_ms >= record.terms.expires_ms:
            return 0
        return 2 if record.missing else 1

    def _state(self, id_: Digest, data: str, org: OrgId, now_ms: int) -> str:
        record = self._records.get(id_)
        if record is None:
            return Message.note("agreement-unlisted", "is not on the ledger. Draft it again.")
        if data not in record.terms.data:
            return Message.note(
                "agreement-has-other-data",
                "names only other data sets with the same rows: {names}. Draft one that names this one.",
                names=", ".join(sorted(self._origins(data).intersection(record.terms.data))),
            )
        if record.withdrawn is not None:
            return Message.note(
                "agreement-was-withdrawn", "was withdrawn by {org}. Draft a new one.", org=record.withdrawn.org
            )
        if now_ms >= record.terms.expires_ms:
            return Message.note("agreement-has-expired", "has expired. Draft a new one.")
        if record.missing:
            return Message.note(
                "agreement-lacks-signatures",
                "is not signed by {orgs}. Ask for that signature.",
                orgs=", ".join(record.missing),
            )
        terms = record.terms
        if terms.recipients is not None and org not in terms.recipients:
            return Message.note(
                "agreement-has-other-recipients",
                "names only these recipients: {orgs}. Draft another one.",
                orgs=", ".join(terms.recipients),
            )
        return Message.note(
            "agreement-has-other-terms",
            "covers only requests for {operations}, with a purpose that is spelled exactly so: {purposes}. Keep to "
            "those terms, or draft another one.",
            operations=", ".join(access.operation_names(terms.operations)),
            purposes=", ".join(map(repr, terms.purposes)),
        )


def _exception(grant: Permit) -> Release:
    return Release(grant.name, OutsideSlot(id_in(grant.name.subject)).key)
