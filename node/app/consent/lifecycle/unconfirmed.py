"""Finds the consent in this member's name, and the keys, that the ledger shows but the journal lacks.

None of it lets anything leave this member until an approver confirms it.
"""

from collections.abc import Container, Iterator

from node.app.consent.entries.access_rules import GRANTS, counted
from node.app.consent.entries.agreement_limit import AgreementLimit
from node.app.consent.entries.sharing_review import claim_reviews
from node.app.consent.entries.shown import Shown
from node.app.consent.kinds.registry import KINDS
from node.base.codec import decode
from node.core.permits import Entry, Kind, Permit
from node.ledger.contracts import access


def unconfirmed(shown: Shown, without: Container[Kind] = ()) -> list[Permit]:
    """The permits that would make the journal agree with the ledger, except those of the kinds `without`."""
    kinds = (declared for kind, declared in KINDS.items() if kind not in without)
    return [permit for declared in kinds for permit in declared.unconfirmed(shown)]


def confirmation(shown: Shown, permit: Permit) -> Iterator[Entry]:
    """The entries that confirm one of those. A grant brings its agreement, unless the journal knows that."""
    for agreement in shown.agreements():
        if agreement.name in permit.requires and not shown.journal.history(agreement.name):
            yield agreement
    yield permit
    yield from (review.entry(shown.journal, permit.name) for review in claim_reviews(shown, permit))
    if permit.name.kind is Kind.GRANT:
        yield from AgreementLimit(shown).exceptions(permit)
        basis = decode(access.Basis, permit.terms)
        if basis.operation is not None:
            yield from counted(shown.journal, GRANTS, basis.id, basis)
