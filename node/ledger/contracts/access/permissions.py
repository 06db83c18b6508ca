"""Permission checks for data access, shared by the contracts, the chunk server and training.

Results are never cached, so a revocation or an expired agreement takes effect immediately. In
contracts, `time_ms` is the block's time; members that serve data pass the later of their clock and the last block's
time.
"""

from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts import agreements, privacy, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.access.terms import ROW_OPERATIONS, GrantTerms, operation_names, widest_first
from node.ledger.contracts.access.types import Basis, Request, State
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import Refusal, View
from node.ledger.state import Readable

_REFUSALS = {
    State.WAITING: Refusal("not-granted", "The request has not been granted; its owner has to decide first."),
    State.REFUSED: Refusal("refused", "The owner refused the request; ask again with other words, or another purpose."),
    State.REVOKED: Refusal("revoked", "The owner has revoked the grant; request access anew."),
    State.CANCELLED: Refusal("cancelled", "The request was cancelled by who made it; request access anew."),
}


def releases_rows(permission: Basis) -> bool:
    """Whether the request asks for the data set and its key. The grant's terms may allow less."""
    return permission.operation is None or permission.operation in ROW_OPERATIONS


def basis_of(id_: Digest, record: Request) -> Basis:
    """The request as a `Basis`, whatever its state."""
    return Basis(id_, record.data, record.requester, record.operation, record.purpose, record.agreement)


def basis(ledger: Readable, id_: Digest) -> Basis | None:
    """The grant with this id, whether it is valid or not."""
    record = store.request(View(ledger, store.NAME), id_)
    if record is not None:
        return basis_of(id_, record)
    authorization = sharing.authorization(View(ledger, sharing.NAME), id_)
    return None if authorization is None else Basis(id_, authorization.data, authorization.recipient, None, "", None)


def grant_terms(ledger: Readable, id_: Digest) -> GrantTerms | None:
    """The effective terms of any request or authorization, valid or not, within the limits of its agreement."""
    record = store.request(View(ledger, store.NAME), id_)
    if record is None:
        authorization = basis(ledger, id_)
        return None if authorization is None else unlimited_terms(authorization)
    terms = store.stated_terms(View(ledger, store.NAME), id_, record)
    agreement = agreement_terms(ledger, terms.agreement)
    return terms if agreement is None else terms.within(agreement, record.data)


def unlimited_terms(permission: Basis) -> GrantTerms:
    """The terms of an authorization, or of a grant that states none."""
    if permission.operation is None:
        return GrantTerms(widest_first(Operation))
    return GrantTerms((permission.operation,), agreement=permission.agreement)


def terms_of(ledger: Readable, permission: Basis) -> GrantTerms:
    """Like `grant_terms`, for a grant that is known to exist."""
    return grant_terms(ledger, permission.id) or unlimited_terms(permission)


def agreement_terms(ledger: Readable, id_: Digest | None) -> agreements.Terms | None:
    """The terms of an agreement; None if none is named, or it is unknown."""
    if id_ is None:
        return None
    agreement = agreements.agreement(View(ledger, agreements.NAME), id_)
    return None if agreement is None else agreement.terms


def grant_refusal(ledger: Readable, id_: Digest, *, time_ms: int) -> Refusal | None:
    """Why the grant is not valid at this time; None if it is."""
    record = store.request(View(ledger, store.NAME), id_)
    if record is None:
        return _refusal_of_authorization(View(ledger, sharing.NAME), id_)
    if record.state is not State.GRANTED:
        return _REFUSALS[record.state]
    terms = store.stated_terms(View(ledger, store.NAME), id_, record)
    if refusal := refusal_of_agreement(ledger, terms.agreement, time_ms=time_ms):
        return refusal
    if terms.ends_ms is not None and time_ms >= terms.ends_ms:
        return Refusal("expired", "The grant has expired. Request access again.")
    return None


def download_refusal(ledger: Readable, permission: Basis, *, time_ms: int) -> Refusal | None:
    """Why the recipient may not have the key or chunks under this grant now; None if it may.

    Daemons apply this at every protocol version: at version 1 the contract records fetches for any operation.
    """
    refusal = grant_refusal(ledger, permission.id, time_ms=time_ms)
    if refusal is not None:
        return refusal
    terms = terms_of(ledger, permission)
    if terms.releases_rows:
        return privacy.why_key_withheld(ledger, permission.data, permission.recipient)
    operation = ", ".join(operation_names(terms.operations))
    return Refusal(
        "not-fetchable",
        f"A grant for {operation} does not allow fetching the data set; request download or train.",
    )


def refusal_of_agreement(ledger: Readable, id_: Digest | None, *, time_ms: int) -> Refusal | None:
    """Why the agreement is not in force; None if it is, or if no agreement is named."""
    if id_ is None:
        return None
    agreement = agreements.agreement(View(ledger, agreements.NAME), id_)
    if agreement is None:
        return Refusal("unknown-agreement", "No agreement has this id; list the agreements to see theirs.")
    if (refusal := agreements.why_not_in_force(agreement, time_ms=time_ms)) is not None:
        return Refusal(f"agreement-{refusal.code}", refusal.reason)
    return None


def why_not_served(ledger: Readable, fetch_id: Digest, peer: OrgId, *, time_ms: int) -> str | None:
    """Why the peer may not have chunks for this fetch now; None if it may. Checked for every chunk."""
    fetch = store.fetch(View(ledger, store.NAME), fetch_id)
    if fetch is None:
        return "No fetch of this id is on the ledger; fetch again once its block is final."
    if fetch.recipient != peer:
        return f"The fetch is {fetch.recipient}'s and serves nobody else."
    permission = basis(ledger, fetch.basis)
    assert permission is not None, "a fetch is recorded only for a known basis"
    refusal = download_refusal(ledger, permission, time_ms=time_ms)
    return None if refusal is None else refusal.reason


def why_not_usable(
    ledger: Readable, basis_id: Digest, org: OrgId, data: str, operation: Operation, *, time_ms: int
) -> str | None:
    """Why the member may not use another member's data set for this operation now; None if it may."""
    permission = basis(ledger, basis_id)
    if permission is None:
        return "No request or authorisation of this id is on the ledger."
    if permission.recipient != org or permission.data != data:
        return f"The basis lets {permission.recipient} use {permission.data}, nobody else and nothing else."
    operations = terms_of(ledger, permission).operations
    if operation not in operations:
        allowed = ", ".join(operation_names(operations))
        return f"The basis is for the operation {allowed}; request {operation.name.lower()}."
    refusal = grant_refusal(ledger, basis_id, time_ms=time_ms)
    return None if refusal is None else refusal.reason


def owner_of(permission: Basis) -> OrgId:
    """The owner of the data set."""
    owner = data_owner(permission.data)
    assert owner is not None, "a basis is made for a registered data set"
    return owner


def _refusal_of_authorization(view: View, id_: Digest) -> Refusal | None:
    if sharing.authorization(view, id_) is None:
        return Refusal("unknown-basis", "No request or authorisation of this id is on the ledger.")
    if not sharing.is_authorization_in_force(view, id_):
        return Refusal("revoked", "The owner has withdrawn this authorisation; ask it for a new one.")
    return None
