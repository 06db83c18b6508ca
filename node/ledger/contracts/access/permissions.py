"""Says whether a member may use data now. Contracts, members that serve chunks, and training ask here.

The answer is computed from the ledger each time, so that a revocation or an expired agreement takes effect at once. In
contracts, `time_ms` is the block's time; members that serve data pass the later of their clock and the last block's
time.
"""

from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts import agreements, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.access.types import Basis, Request, State
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import Readable, Refusal, View

_REFUSALS = {
    State.WAITING: Refusal("not-granted", "The request has not been granted; its owner has to decide first."),
    State.REFUSED: Refusal("refused", "The owner refused the request; ask again with other words, or another purpose."),
    State.REVOKED: Refusal("revoked", "The owner has revoked the grant; request access anew."),
    State.CANCELLED: Refusal("cancelled", "The request was cancelled by who made it; request access anew."),
}

ROW_OPERATIONS = (Operation.DOWNLOAD, Operation.TRAIN)
"""The operations that run on the recipient's machine. For all others the data set and its key stay with the owner."""


def releases_rows(found: Basis) -> bool:
    """Whether the basis lets its recipient have the data set and its key, as long as it is valid."""
    return found.operation is None or found.operation in ROW_OPERATIONS


def basis_of(id_: Digest, found: Request) -> Basis:
    """The request as a basis, whatever its state."""
    return Basis(id_, found.data, found.requester, found.operation, found.purpose, found.agreement)


def basis(ledger: Readable, id_: Digest) -> Basis | None:
    """The basis with this id, whether it is valid or not."""
    found = store.request(View(ledger, store.NAME), id_)
    if found is not None:
        return basis_of(id_, found)
    given = sharing.authorization(View(ledger, sharing.NAME), id_)
    return None if given is None else Basis(id_, given.data, given.recipient, None, "", None)


def refusal_of_basis(ledger: Readable, id_: Digest, *, time_ms: int) -> Refusal | None:
    """Why the basis is not valid at this time; None if it is."""
    found = store.request(View(ledger, store.NAME), id_)
    if found is None:
        return _refusal_of_authorization(View(ledger, sharing.NAME), id_)
    if found.state is not State.GRANTED:
        return _REFUSALS[found.state]
    return refusal_of_agreement(ledger, found.agreement, time_ms=time_ms)


def refusal_of_release(ledger: Readable, found: Basis, *, time_ms: int) -> Refusal | None:
    """Why the recipient may not have the key or chunks on this basis now; None if it may.

    Daemons apply this at every protocol version: at version 1 the contract records fetches for any operation.
    """
    refusal = refusal_of_basis(ledger, found.id, time_ms=time_ms)
    if refusal is not None or releases_rows(found):
        return refusal
    assert found.operation is not None, "an authorization releases rows"
    return Refusal(
        "not-fetchable",
        f"A grant for {found.operation.name.lower()} does not allow fetching the data set; request download or train.",
    )


def refusal_of_agreement(ledger: Readable, id_: Digest | None, *, time_ms: int) -> Refusal | None:
    """Why the agreement is not in force; None if it is, or if no agreement is named."""
    if id_ is None:
        return None
    found = agreements.agreement(View(ledger, agreements.NAME), id_)
    if found is None:
        return Refusal("unknown-agreement", "No agreement has this id; list the agreements to see theirs.")
    if (why := agreements.why_not_in_force(found, time_ms=time_ms)) is not None:
        return Refusal(f"agreement-{why.code}", why.reason)
    return None


def why_not_served(ledger: Readable, fetch_id: Digest, peer: OrgId, *, time_ms: int) -> str | None:
    """Why the peer may not have chunks for this fetch now; None if it may. Members ask this for every chunk."""
    found = store.fetch(View(ledger, store.NAME), fetch_id)
    if found is None:
        return "No fetch of this id is on the ledger; fetch again once its block is final."
    if found.recipient != peer:
        return f"The fetch is {found.recipient}'s and serves nobody else."
    permission = basis(ledger, found.basis)
    assert permission is not None, "a fetch is recorded only for a known basis"
    refusal = refusal_of_release(ledger, permission, time_ms=time_ms)
    return None if refusal is None else refusal.reason


def why_not_usable(
    ledger: Readable, basis_id: Digest, org: OrgId, data: str, operation: Operation, *, time_ms: int
) -> str | None:
    """Why the member may not use another member's data set for this operation now; None if it may."""
    found = basis(ledger, basis_id)
    if found is None:
        return "No request or authorisation of this id is on the ledger."
    if found.recipient != org or found.data != data:
        return f"The basis lets {found.recipient} use {found.data}, nobody else and nothing else."
    if found.operation not in (None, operation):
        allowed = "nothing" if found.operation is None else found.operation.name.lower()
        return f"The basis is for the operation {allowed}; request {operation.name.lower()}."
    refusal = refusal_of_basis(ledger, basis_id, time_ms=time_ms)
    return None if refusal is None else refusal.reason


def owner_of(found: Basis) -> OrgId:
    """The owner of the data set."""
    owner = data_owner(found.data)
    assert owner is not None, "a basis is made for a registered data set"
    return owner


def _refusal_of_authorization(view: View, id_: Digest) -> Refusal | None:
    if sharing.authorization(view, id_) is None:
        return Refusal("unknown-basis", "No request or authorisation of this id is on the ledger.")
    if not sharing.is_authorization_in_force(view, id_):
        return Refusal("revoked", "The owner has withdrawn this authorisation; ask it for a new one.")
    return None
