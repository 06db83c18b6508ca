"""Before protocol version 6, the ledger gets a plain grant, and only the owner's permit has its terms."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from node.base.codec import encode
from node.edge.rpc import OperatorRefusal
from node.ledger import protocol
from node.ledger.audit import payload_of
from node.ledger.contracts import access
from node.ledger.contracts.access.validation import validate_terms
from node.ledger.contracts.contract import Rejected, view
from node.ledger.state import Readable
from node.ledger.system import head

_DECIDED: ContextVar[access.GrantOnTerms | None] = ContextVar("decided", default=None)


@contextmanager
def publishable(state: Readable, contract: str, method: str, payload: bytes) -> Iterator[tuple[str, str, bytes]]:
    """The call to submit for a decision, within this block. Raises `OperatorRefusal`."""
    call = None
    if (contract, method) == (access.NAME, "grant-terms") and protocol.in_force(state) < access.TERMS_SINCE:
        call = payload_of(contract, method, payload)
    if call is None:
        yield contract, method, payload
        return
    if reason := why_not_grantable(state, call, head(state).time_ms):
        raise OperatorRefusal(reason)
    token = _DECIDED.set(call)
    try:
        yield contract, "grant", encode(access.Grant(call.request))
    finally:
        _DECIDED.reset(token)


def decided_terms(call: access.Grant) -> access.GrantTerms | None:
    """The terms that a person has given to the grant that is being submitted, if any."""
    decided = call if isinstance(call, access.GrantOnTerms) else _DECIDED.get()
    if decided is None or decided.request != call.request:
        return None
    return decided.granted


def why_not_grantable(state: Readable, call: access.GrantOnTerms, now_ms: int) -> str | None:
    """Why the terms are invalid, or need more than the owner can enforce under the protocol version in force."""
    request = access.store.request(view(state, access.NAME), call.request)
    if request is None:
        return "the ledger has no such request"
    terms = call.granted
    try:
        validate_terms(state, call.request, request, terms, time_ms=now_ms)
    except Rejected as rejected:
        return rejected.reason
    if protocol.in_force(state) >= access.TERMS_SINCE:
        return None
    if terms.operations != (request.operation,):
        return needs_terms("granting another operation than the requested one")
    if terms.beneficiaries is not None:
        return needs_terms("limiting a grant's beneficiaries")
    if request.agreement not in (None, terms.agreement):
        return needs_terms("granting a request outside the agreement that it names")
    return None


def needs_terms(action: str) -> str:
    """The error for something that the network's protocol version lacks."""
    return f"{action} needs protocol version {access.TERMS_SINCE}; to propose it, run: lepton network upgrade"
