"""Reads who was granted a data set, and who fetched it."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from node.app.common.timestamps import now_ms
from node.app.daemon.queries.access import LOOKED_MAX, newest_requests
from node.base.codec import decode
from node.base.ports import StateReader
from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts import access, sharing
from node.ledger.contracts.access import Basis, State, store
from node.ledger.contracts.contract import view
from node.operator import shapes


@dataclass(frozen=True, slots=True)
class Exposure:
    """A data set whose key was released under a grant that does not allow fetching."""

    data: str
    recipient: OrgId
    operation: str
    grant: str
    versions: tuple[int, ...]
    """The versions whose keys were released."""
    fetches: int


def read_grants(state: StateReader, org: str) -> list[shapes.DataGrant]:
    """Grants and authorizations that `org` gave or received, valid or ended, sorted by data set and recipient."""
    entries, time_ms = view(state, access.NAME), now_ms(state)
    grants: list[shapes.DataGrant] = []
    for id_ in {*newest_requests(entries, org, ""), *_authorizations(state, org)}:
        basis = access.basis(state, id_)
        if basis is None or org not in (basis.recipient, data_owner(basis.data)):
            continue
        if (status := _status(state, basis, time_ms)) is not None:
            grants.append(
                {
                    "id": id_.hex(),
                    "data": basis.data,
                    "recipient": basis.recipient,
                    "operation": _operation(basis),
                    "purpose": basis.purpose,
                    "state": status,
                    "releases_rows": access.releases_rows(basis),
                    "sealed_versions": store.sealed_versions(entries, id_),
                    "fetches": store.fetches(entries, id_),
                }
            )
    return sorted(grants, key=lambda grant: (grant["data"], grant["recipient"], grant["operation"], grant["id"]))


def exposures(state: StateReader, org: OrgId) -> tuple[Exposure, ...]:
    """The keys that `org` released or received under grants other than `download` and `train`.

    Only a daemon of an earlier release seals such a key. A fetch without one is not listed, since it reveals nothing.
    This reads the record of every sealed key, so don't call it on the daemon's event loop.
    """
    entries = view(state, access.NAME)
    bases = (access.basis(state, id_) for id_ in store.sealed_bases(entries))
    return tuple(
        Exposure(
            basis.data,
            basis.recipient,
            _operation(basis),
            basis.id.hex(),
            tuple(store.sealed_versions(entries, basis.id)),
            store.fetches(entries, basis.id),
        )
        for basis in bases
        if basis is not None and not access.releases_rows(basis) and org in (basis.recipient, data_owner(basis.data))
    )


def _authorizations(state: StateReader, org: str) -> Iterator[Digest]:
    """Candidates for the list. Those that `org` has in force come first, so that other members cannot displace them."""
    entries = view(state, sharing.NAME)
    own = (decode(sharing.Grant, value) for _, value in islice(entries.scan(f"grant/{org}/"), LOOKED_MAX))
    yield from (grant.transaction for grant in own if grant.in_force)
    for key, _ in islice(entries.scan("authorization/"), LOOKED_MAX):
        yield Digest(bytes.fromhex(key.removeprefix("authorization/")))


def _status(state: StateReader, basis: Basis, time_ms: int) -> str | None:
    """granted, lapsed, revoked or cancelled; None for a request that is not known to have been granted."""
    if access.refusal_of_basis(state, basis.id, time_ms=time_ms) is None:
        return "granted"
    entries = view(state, access.NAME)
    request = store.request(entries, basis.id)
    if request is None or request.state is State.REVOKED:
        return "revoked"
    if request.state is State.GRANTED:
        return "lapsed"
    # The state does not record whether a request was cancelled before or after its grant, unless that was used.
    was_used = store.fetches(entries, basis.id) or store.sealed_versions(entries, basis.id)
    return "cancelled" if was_used else None


def _operation(basis: Basis) -> str:
    return "any" if basis.operation is None else basis.operation.name.lower()
