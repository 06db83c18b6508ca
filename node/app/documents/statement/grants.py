"""Reads the parties' grants for an agreement's data, and checks them against the ledger's counts.

Grants outside the agreement are included, because they may explain a use, and the counts don't tell them apart.
"""

from collections.abc import Iterator, Sequence
from itertools import product
from typing import Any

from node.base.types import Digest, data_owner
from node.ledger.contracts import access, agreements, sharing
from node.ledger.contracts.contract import View
from node.ledger.errors import Untrusted
from node.ledger.state import Readable

Entry = dict[str, Any]
"""An object in the statement's JSON."""


def concerns(terms: agreements.Terms, basis: access.Basis | None) -> bool:
    """Whether a request or authorization is a party's, for one of the agreement's data sets."""
    return basis is not None and basis.data in terms.data and basis.recipient in terms.parties


def read_grants(
    ledger: Readable, terms: agreements.Terms, ids: Sequence[Digest], fetches: Sequence[Digest], time_ms: int
) -> list[Entry]:
    """The grants at this block time, with their fetches. Raises `Untrusted` for an id that doesn't belong."""
    grants = {id_: _grant(ledger, terms, id_, time_ms) for id_ in ids}
    for id_ in set(fetches):
        fetch = access.store.fetch(View(ledger, access.NAME), id_)
        if fetch is None or fetch.basis not in grants:
            raise Untrusted(f"the statement has no grant for fetch {id_.hex()[:12]}")
        grants[fetch.basis]["fetches"].append({"id": id_.hex(), "version": fetch.version, "time_ms": fetch.time_ms})
    for grant in grants.values():
        grant["fetches"].sort(key=lambda fetch: (fetch["time_ms"], fetch["id"]))
    return sorted(grants.values(), key=lambda grant: (grant["asked_ms"] or 0, grant["id"]))


def check_counts(ledger: Readable, terms: agreements.Terms, grants: Sequence[Entry]) -> Iterator[str]:
    """Raise `Untrusted` if a fetch or grant is missing. Yields a sentence wherever the counts cannot tell."""
    for data, org in product(terms.data, terms.parties):
        if data_owner(data) == org:
            continue
        counts = access.store.counts(View(ledger, access.NAME), data, org)
        listed = [grant for grant in grants if (grant["data"], grant["recipient"]) == (data, org)]
        if sum(len(grant["fetches"]) for grant in listed) != counts.fetches:
            raise Untrusted(f"the statement omits a fetch of {data} by {org}: the ledger counts {counts.fetches}")
        authorization = sharing.authorized_by(View(ledger, sharing.NAME), data, org)
        if authorization is not None and all(grant["id"] != authorization.hex() for grant in listed):
            raise Untrusted(f"the statement omits the authorization of {org} for {data}")
        possible = [grant for grant in listed if grant["state"] in ("granted", "revoked", "cancelled")]
        if len(possible) < counts.grants:
            raise Untrusted(f"the statement omits a grant of {data} to {org}: the ledger counts {counts.grants}")
        # A cancelled request doesn't say whether it had been granted, so it could stand in for an omitted grant.
        certain = [grant for grant in possible if grant["state"] != "cancelled" or grant["fetches"]]
        if len(certain) < counts.grants:
            yield f"that every grant of {data} to {org} without a fetch is listed, because a request was cancelled."


def _grant(ledger: Readable, agreed: agreements.Terms, id_: Digest, time_ms: int) -> Entry:
    basis = access.basis(ledger, id_)
    terms = access.grant_terms(ledger, id_)
    if basis is None or terms is None or not concerns(agreed, basis):
        raise Untrusted(f"grant {id_.hex()[:12]} does not concern the agreement")
    refusal = access.grant_refusal(ledger, id_, time_ms=time_ms)
    deletion = access.deletion(ledger, id_)
    entry: Entry = {
        "id": id_.hex(),
        "data": basis.data,
        "recipient": basis.recipient,
        "purpose": basis.purpose,
        "agreement": (terms.agreement or b"").hex(),
        "operations": [operation.name.lower() for operation in terms.operations],
        "versions": terms.versions,
        "is_by_rule": terms.ruled is not None,
        "ends_ms": terms.ends_ms,
        "beneficiaries": terms.beneficiaries,
        "state": "authorized",
        "status": "in-force" if refusal is None else refusal.code,
        "asked_ms": None,
        "changed_ms": None,
        "reason": "",
        "fetches": [],
        "deleted_ms": None if deletion is None else deletion.time_ms,
    }
    if terms.columns is not None:
        entry["columns"] = terms.columns
    if (request := access.store.request(View(ledger, access.NAME), id_)) is not None:
        entry["state"] = request.state.name.lower()
        entry |= {"asked_ms": request.asked_ms, "changed_ms": request.changed_ms, "reason": request.why}
    return entry
