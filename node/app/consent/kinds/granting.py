"""What an approver of a grant reads, and the entries that the grant then gets in the journal."""

from collections.abc import Iterator

from node.app.consent.entries.access_rules import GRANTS, counted
from node.app.consent.entries.agreement_limit import AgreementLimit
from node.app.consent.entries.comparisons import comparison_risks
from node.app.consent.entries.grant_terms import requested_terms
from node.app.consent.entries.shown import Shown
from node.app.consent.entries.unpublished_terms import decided_terms
from node.app.consent.entries.version_numbers import new_pins
from node.app.consent.kinds.method import Consent, Row, titled
from node.app.text.grant_text import OUTSIDE_AGREEMENT, terms_document, terms_rows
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
    return Consent("grant", title, _consent_rows(shown, basis, _terms_of_call(shown, basis, call)))


def agreed_consent(shown: Shown, call: access.GrantAgreed) -> Consent:
    """What the approver of a grant by signature decides."""
    basis = access.Basis(ZERO_DIGEST, call.data, call.recipient, None, call.purpose, call.granted.agreement)
    return Consent("authorization", f"access for {call.recipient}", _consent_rows(shown, basis, call.granted))


def _consent_rows(shown: Shown, basis: access.Basis, terms: access.GrantTerms) -> tuple[Row, ...]:
    if (agreement := access.agreement_terms(shown.state, terms.agreement)) is not None:
        terms = terms.within(agreement, basis.data)
    document = terms_document(terms)
    use = f"{', '.join(document['operations'])} by {basis.recipient}"
    _, *limits = terms_rows(document)
    risks = (("warning", risk) for risk in comparison_risks(shown, basis.data, basis.recipient, terms))
    rows = (("data", basis.data), ("use", use), ("purpose", basis.purpose), *limits, *risks)
    if document["agreement"] is not None:
        return (*rows, ("agreement", document["agreement"]))
    return (*rows, ("agreement", "none"), *_exception_rows(shown, basis.data, basis.recipient))


def _exception_rows(shown: Shown, data: str, org: OrgId) -> Iterator[Row]:
    """They make it another decision, so a first approval lapses if an agreement is signed before the second."""
    if AgreementLimit(shown).applies(data, org):
        yield "exception", OUTSIDE_AGREEMENT


def _terms_of_call(shown: Shown, basis: access.Basis, call: access.Grant) -> access.GrantTerms:
    """Never the ledger's record of the terms, which a quorum could have planted."""
    return decided_terms(call) or requested_terms(shown.state, basis, head(shown.state).time_ms)


def granted(after: Shown, id_: Digest, call: access.Grant) -> Iterator[Entry]:
    """The entries for a granted request."""
    basis = access.basis(after.state, call.request)
    assert basis is not None, "the call was accepted"
    return _grant_entries(after, basis, _terms_of_call(after, basis, call))


def granted_as_agreed(after: Shown, id_: Digest, call: access.GrantAgreed) -> Iterator[Entry]:
    """The entries for a grant by signature."""
    terms = call.granted
    basis = access.Basis(id_, call.data, call.recipient, terms.operations[0], call.purpose, terms.agreement)
    return _grant_entries(after, basis, terms)


def _grant_entries(after: Shown, basis: access.Basis, terms: access.GrantTerms) -> Iterator[Entry]:
    permit = after.grant(basis, terms)
    yield from new_pins(after, basis.data)
    yield permit
    yield from AgreementLimit(after).exceptions(permit)
    yield from counted(after.journal, GRANTS, basis.id, basis)


def authorization_consent(shown: Shown, call: sharing.Authorize) -> Consent:
    """What the approver of an authorization decides."""
    effect = f"{call.recipient} can fetch all versions, including later ones, for any use."
    rows = (("data", call.data), ("effect", effect), *_exception_rows(shown, call.data, call.recipient))
    return Consent("authorization", f"access for {call.recipient}", rows)


def authorized(after: Shown, id_: Digest, call: sharing.Authorize) -> Iterator[Entry]:
    """The entries for an authorization."""
    permit = after.grant(access.Basis(id_, call.data, call.recipient, None, "", None))
    yield permit
    yield from AgreementLimit(after).exceptions(permit)
