"""The status of a request or an authorization, as every page and command shows it.

The ledger's own state says only what was last decided. `ConsentReport` adds what only the owner's journal knows.
"""

from itertools import islice
from typing import Final, NamedTuple

from node.app.consent.entries import declines
from node.app.consent.entries.shown import id_in
from node.base.codec import decode
from node.base.messages import Message
from node.base.types import OrgId, data_owner
from node.edge.rpc import LISTED_MAX
from node.ledger.contracts import access, membership, sharing
from node.ledger.contracts.access import Basis, State, store
from node.ledger.contracts.contract import view
from node.ledger.messages import refusal_message
from node.ledger.state import Readable

_DECLINED: Final = frozenset(declines.REASONS) - {declines.ENDED}
_AUTHORIZATIONS_MAX: Final = 10 * LISTED_MAX
DECLINE_MS: Final = 30_000
"""How long an owner's daemon is given to decline a rule's grant that has no key with which to confirm it."""


class Status(NamedTuple):
    """What a request or an authorization allows now."""

    name: str
    """waiting, granted, blocked, lapsed, refused, revoked or cancelled."""
    why_not: str = ""
    """Why it allows nothing, unless it is granted."""


def status_of(state: Readable, basis: Basis, time_ms: int) -> Status:
    """The status according to the ledger."""
    refusal = access.grant_refusal(state, basis.id, time_ms=time_ms)
    if refusal is None:
        return _valid_status(state, basis, time_ms)
    why_not = refusal_message("access", *refusal)
    request = store.request(view(state, access.NAME), basis.id)
    if request is None:
        return Status("revoked", why_not)
    if request.state is State.REVOKED:
        return Status(revoked_or_refused(request.why), why_not)
    if request.state is not State.GRANTED:
        return Status(request.state.name.lower(), why_not)
    if refusal.code == "agreement-not-signed":
        return Status("waiting", why_not)
    return Status("lapsed", why_not)


def revoked_or_refused(why: str) -> str:
    """A rule's grant that the owner's daemon has declined never gave any access."""
    return "refused" if why in _DECLINED else "revoked"


def is_excluded(state: Readable, org: str) -> bool:
    """Whether a member is suspended or removed, so that nobody serves it."""
    status = membership.status_of(view(state, membership.NAME), OrgId(org))
    return status is not None and status.state in (membership.State.SUSPENDED, membership.State.REMOVED)


def _valid_status(state: Readable, basis: Basis, time_ms: int) -> Status:
    if is_excluded(state, basis.recipient):
        why_not = Message.of("{org} is suspended or removed, so no member serves it any data.", org=basis.recipient)
        return Status("blocked", why_not)
    if _may_be_barred(state, basis, time_ms):
        why_not = Message.of(
            "{owner} has revoked earlier access to its data, so it must first confirm its rule's decision.",
            owner=access.owner_of(basis),
        )
        return Status("waiting", why_not)
    return Status("granted")


def _may_be_barred(state: Readable, basis: Basis, time_ms: int) -> bool:
    """Only the owner knows whether a revocation's bar still holds. If so, it declines a rule's grant."""
    if access.terms_of(state, basis).ruled is None:
        return False
    return not _is_confirmed(state, basis, time_ms) and _has_lost_access(state, basis)


def _is_confirmed(state: Readable, basis: Basis, time_ms: int) -> bool:
    entries = view(state, access.NAME)
    if access.download_refusal(state, basis, time_ms=time_ms) is None:
        return bool(store.sealed_versions(entries, basis.id))
    request = store.request(entries, basis.id)
    return request is None or time_ms >= request.changed_ms + DECLINE_MS


def _has_lost_access(state: Readable, basis: Basis) -> bool:
    """Whether the owner has ever revoked a request or an authorization of the recipient.

    Any data set counts: a bar extends to the copies and the derived data sets, which only the owner knows.
    """
    owner = access.owner_of(basis)
    for key, value in islice(view(state, sharing.NAME).scan(f"grant/{owner}/"), _AUTHORIZATIONS_MAX):
        if key.endswith(f"/{basis.recipient}") and not decode(sharing.Grant, value).in_force:
            return True
    entries = view(state, access.NAME)
    for id_ in entries.listed(f"by-{basis.recipient}", LISTED_MAX):
        earlier = store.request(entries, id_in(id_))
        if earlier is not None and data_owner(earlier.data) == owner and earlier.state is State.REVOKED:
            return True
    return False
