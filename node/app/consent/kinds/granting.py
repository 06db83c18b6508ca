"""What an approver of a grant reads, and the entries that the grant then gets in the journal."""

from collections.abc import Iterator
from dataclasses import replace

from node.app.consent.entries.access_rules import GRANTS, counted
from node.app.consent.entries.agreement_limit import AgreementLimit
from node.app.consent.entries.grant_terms import agreed_basis, requested_terms
from node.app.consent.entries.sharing_review import grant_review
from node.app.consent.entries.shown import Shown
from node.app.consent.entries.version_numbers import new_pins
from node.app.consent.kinds.method import Consent, Row, titled
from node.app.text.grant_text import OUTSIDE_AGREEMENT, terms_document, terms_rows
from node.app.text.words import words
from node.base.messages import Message
from node.base.types import ZERO_DIGEST, Digest, OrgId
from node.core.permits import Entry
from node.ledger.contracts import access, sharing
from node.ledger.system import head


def grant_consent(shown: Shown, call: access.Grant) -> Consent:
    """What the approver of a request decides."""
    title = titled("request", call.request, "")
    basis = access.basis(shown.state, call.request)
    if basis is None or basis.operation is None:
        return Consent("grant", title)
    return _consent("grant", title, shown, basis, _terms_of_call(shown, basis, call))


def agreed_consent(shown: Shown, call: access.GrantAgreed) -> Consent:
    """What the approver of a grant by signature decides."""
    basis = agreed_basis(ZERO_DIGEST, call)
    return _consent("authorization", Message.of("access for {org}", org=call.recipient), shown, basis, call.granted)


def _consent(kind: str, title: str, shown: Shown, basis: access.Basis, terms: access.GrantTerms) -> Consent:
    review = grant_review(shown, basis, terms)
    if (agreement := access.agreement_terms(shown.state, terms.agreement)) is not None:
        terms = terms.within(agreement, basis.data)
    document = terms_document(replace(terms, columns=review.scope.columns))
    use = Message.of("{operations} by {org}", operations=words(document["operations"]), org=basis.recipient)
    _, *limits = terms_rows(document)
    rows = [("data", basis.data), ("use", use), ("purpose", basis.purpose or Message.of("any")), *limits]
    rows.append(("agreement", document["agreement"] or Message.of("none")))
    if document["agreement"] is None:
        rows += _exception_rows(shown, basis.data, basis.recipient)
    return Consent(kind, title, tuple(rows), review.findings)


def _exception_rows(shown: Shown, data: str, org: OrgId) -> Iterator[Row]:
    """They make it another decision, so a first approval lapses if an agreement is signed before the second."""
    if AgreementLimit(shown).applies(data, org):
        yield "exception", OUTSIDE_AGREEMENT


def _terms_of_call(shown: Shown, basis: access.Basis, call: access.Grant) -> access.GrantTerms:
    """Never the ledger's record of the terms, which a quorum could have planted."""
    if isinstance(call, access.GrantOnTerms):
        return call.granted
    return requested_terms(shown.state, basis, head(shown.state).time_ms)


def granted(after: Shown, id_: Digest, call: access.Grant) -> Iterator[Entry]:
    """The entries for a granted request."""
    basis = access.basis(after.state, call.request)
    assert basis is not None, "the call was accepted"
    return _grant_entries(after, basis, _terms_of_call(after, basis, call))


def granted_as_agreed(after: Shown, id_: Digest, call: access.GrantAgreed) -> Iterator[Entry]:
    """The entries for a grant by signature."""
    return _grant_entries(after, agreed_basis(id_, call), call.granted)


def _grant_entries(after: Shown, basis: access.Basis, terms: access.GrantTerms) -> Iterator[Entry]:
    permit = after.grant(basis, terms)
    yield from new_pins(after, basis.data)
    yield permit
    yield grant_review(after, basis, terms).entry(after.journal, permit.name)
    yield from AgreementLimit(after).exceptions(permit)
    if basis.operation is not None:
        yield from counted(after.journal, GRANTS, basis.id, basis)


def authorization_consent(shown: Shown, call: sharing.Authorize) -> Consent:
    """What the approver of an authorization decides."""
    basis = access.Basis(ZERO_DIGEST, call.data, call.recipient, None, "", None)
    return _consent(
        "authorization", Message.of("access for {org}", org=call.recipient), shown, basis, access.unlimited_terms(basis)
    )


def authorized(after: Shown, id_: Digest, call: sharing.Authorize) -> Iterator[Entry]:
    """The entries for an authorization."""
    basis = access.Basis(id_, call.data, call.recipient, None, "", None)
    return _grant_entries(after, basis, access.unlimited_terms(basis))
