"""Reads who was granted a data set, and who fetched it.

A grant (`Basis` in the access contract) is either a request that the owner granted, or an
authorization: the owner gave it without a request, and it permits every operation.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from node.app.daemon.queries.access import SCAN_ENTRIES_MAX, deletion_time, newest_requests
from node.app.daemon.queries.grant_status import status_of
from node.app.text.grant_text import terms_document
from node.app.text.timestamps import now_ms
from node.base.codec import decode
from node.base.ports import StateReader
from node.base.types import Digest, OrgId, data_owner
from node.edge.rpc import data_shapes
from node.ledger.contracts import access, sharing
from node.ledger.contracts.access import Basis, store
from node.ledger.contracts.contract import view


@dataclass(frozen=True, slots=True)
class Exposure:
    """A data set whose key was shared under a grant that does not allow fetching."""

    data: str
    recipient: OrgId
    operation: str
    grant: str
    versions: tuple[int, ...]
    """The versions whose keys were shared."""
    fetches: int


def read_grants(state: StateReader, org: str) -> list[data_shapes.DataGrant]:
    """The grants that `org` gave or received, valid or ended, sorted by data set and recipient."""
    entries, time_ms = view(state, access.NAME), now_ms(state)
    grants: list[data_shapes.DataGrant] = []
    for id_ in {*newest_requests(entries, org, ""), *_authorization_ids(state, org)}:
        basis = access.basis(state, id_)
        if basis is None or org not in (basis.recipient, data_owner(basis.data)):
            continue
        if (status := _status(state, basis, time_ms)) is not None:
            terms = access.terms_of(state, basis)
            grants.append(
                {
                    "id": id_.hex(),
                    "data": basis.data,
                    "recipient": basis.recipient,
                    "operation": _operation(basis),
                    "purpose": basis.purpose,
                    "state": status,
                    "terms": terms_document(terms),
                    "releases_rows": terms.releases_rows,
                    "sealed_versions": store.sealed_versions(entries, id_),
                    "deleted": deletion_time(state, id_),
                    "fetches": store.fetches(entries, id_),
                }
            )
    return sorted(grants, key=lambda grant: (grant["data"], grant["recipient"], grant["operation"], grant["id"]))


def exposures(state: StateReader, org: OrgId) -> tuple[Exposure, ...]:
    """The keys that `org` shared or received under grants other than `download` and `train`.

    Only protocol version 1 accepts such keys. Downloads without a key reveal nothing and are omitted.
    This reads the record of every shared key, so don't call it on the daemon's event loop.
    """
    entries = view(state, access.NAME)
    bases = (access.basis(state, id_) for id_ in store.grants_with_keys(entries))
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


def _authorization_ids(state: StateReader, org: str) -> Iterator[Digest]:
    """Authorization ids. The active ones of `org` are scanned separately, so the scan limit cannot drop them."""
    entries = view(state, sharing.NAME)
    own = (decode(sharing.Grant, value) for _, value in islice(entries.scan(f"grant/{org}/"), SCAN_ENTRIES_MAX))
    yield from (grant.transaction for grant in own if grant.in_force)
    for key, _ in islice(entries.scan("authorization/"), SCAN_ENTRIES_MAX):
        yield Digest(bytes.fromhex(key.removeprefix("authorization/")))


def _status(state: StateReader, basis: Basis, time_ms: int) -> str | None:
    """None if it is not known to have been valid."""
    status = status_of(state, basis, time_ms).name
    if status in ("waiting", "refused"):
        return None
    if status != "cancelled":
        return status
    # A cancelled request is known to have been granted only if a fetch or a shared key is recorded for it.
    entries = view(state, access.NAME)
    was_used = store.fetches(entries, basis.id) or store.sealed_versions(entries, basis.id)
    return status if was_used else None


def _operation(basis: Basis) -> str:
    return "any" if basis.operation is None else basis.operation.name.lower()
