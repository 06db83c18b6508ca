"""Reads requests for data: who asked, what the owner decided, and whether the grant is valid now."""

from collections.abc import Iterator
from itertools import islice
from typing import Any

from node.app.common.timestamps import iso, now_ms
from node.app.daemon.queries.ids import only_one
from node.base.ports import StateReader
from node.base.types import Digest, data_owner
from node.ledger.contracts import access
from node.ledger.contracts.access import Request, State, refusal_of_basis, store
from node.ledger.contracts.contract import View, view
from node.operator import LISTED_MAX

_OPEN = (State.WAITING, State.GRANTED)
"""The ledger limits the number of open requests. Closed ones can be made without limit, by asking and cancelling."""
LOOKED_MAX = 10 * LISTED_MAX
"""How many entries are searched for those to show."""


def read_access(state: StateReader, request: str = "", org: str = "", data: str = "") -> list[dict[str, Any]]:
    """Requests, newest first: all, or those by or to the organisation `org`, or those for the data set `data`.

    Returns at most `LISTED_MAX`, preferring open requests. `request` selects the only one whose id begins so; raises
    `OperatorRefusal` if there is none or several.
    """
    entries = view(state, access.NAME)
    if request:
        ids = {only_one(state, "request", request, "lepton data requests")}
    else:
        ids = set(newest_requests(entries, org, data))
    found = ((id_, store.request(entries, id_)) for id_ in ids)
    chosen = [
        (id_, one)
        for id_, one in found
        if one is not None
        and (not org or org in (one.requester, data_owner(one.data)))
        and (not data or data == one.data)
    ]
    first = sorted(chosen, key=lambda one: (one[1].state not in _OPEN, -one[1].asked_ms, one[0]))[:LISTED_MAX]
    newest = sorted(first, key=lambda one: (-one[1].asked_ms, one[0]))
    return [_request(state, entries, id_, found) for id_, found in newest]


def newest_requests(entries: View, org: str, data: str) -> Iterator[Digest]:
    """Candidates for the list, which still have to be filtered."""
    if place := data or org:
        yield from islice(store.open_requests(entries, place), LOOKED_MAX)
    names = (f"by-{org}", f"for-{org}") if org else (f"for-{data_owner(data)}",) if data else ("all",)
    for name in names:
        yield from (Digest(bytes.fromhex(id_)) for id_ in entries.listed(name, LOOKED_MAX))


def _request(state: StateReader, entries: View, id_: Digest, found: Request) -> dict[str, Any]:
    refusal = refusal_of_basis(state, id_, time_ms=now_ms(state))
    return {
        "id": id_.hex(),
        "data": found.data,
        "requester": found.requester,
        "purpose": found.purpose,
        "operation": found.operation.name.lower(),
        "agreement": None if found.agreement is None else found.agreement.hex(),
        "words": found.words,
        "state": found.state.name.lower(),
        "stands": refusal is None,
        "why_not": "" if refusal is None else refusal.reason,
        "why": found.why,
        "rule_line": found.rule_line or None,
        "asked": iso(found.asked_ms),
        "changed": iso(found.changed_ms),
        "sealed_versions": store.sealed_versions(entries, id_),
        "fetches": store.fetches(entries, id_),
    }
