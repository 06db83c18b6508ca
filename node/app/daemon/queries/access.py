"""Reads requests for data: who asked, what the owner decided, and whether the grant is valid now."""

from collections.abc import Iterator
from itertools import islice

from node.app.consent.entries.ids import resolve_id
from node.app.daemon.queries.grant_status import status_of
from node.app.text.grant_text import terms_document
from node.app.text.timestamps import iso, now_ms
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest, data_owner
from node.edge.rpc import LISTED_MAX, data_shapes
from node.ledger.contracts import access
from node.ledger.contracts.access import Request, State, store
from node.ledger.contracts.contract import View, view

_OPEN = (State.WAITING, State.GRANTED)
"""The ledger limits the number of open requests. Closed ones can be made without limit, by asking and cancelling."""
SCAN_ENTRIES_MAX = 10 * LISTED_MAX
"""The maximum number of entries to scan for a listing."""


def read_access(state: StateReader, request: str = "", org: str = "", data: str = "") -> list[data_shapes.Request]:
    """Requests, newest first: all, or those by or to the organisation `org`, or those for the data set `data`.

    Returns at most `LISTED_MAX`, preferring open requests. `request` is an id prefix that selects one request; raises
    `OperatorRefusal` if the prefix matches none or several.
    """
    entries = view(state, access.NAME)
    if request:
        ids = {resolve_id(state, "request", request, Message.command("data requests"))}
    else:
        ids = set(newest_requests(entries, org, data))
    requests = ((id_, store.request(entries, id_)) for id_ in ids)
    chosen = [
        (id_, entry)
        for id_, entry in requests
        if entry is not None
        and (not org or org in (entry.requester, data_owner(entry.data)))
        and (not data or data == entry.data)
    ]
    listed = sorted(chosen, key=lambda entry: (entry[1].state not in _OPEN, -entry[1].asked_ms, entry[0]))[:LISTED_MAX]
    newest = sorted(listed, key=lambda entry: (-entry[1].asked_ms, entry[0]))
    return [_request(state, entries, id_, requests) for id_, requests in newest]


def newest_requests(entries: View, org: str, data: str) -> Iterator[Digest]:
    """The ids of recent requests, up to the scan limit. The caller must still filter them."""
    if place := data or org:
        yield from islice(store.open_requests(entries, place), SCAN_ENTRIES_MAX)
    if org:
        names = [f"by-{org}", f"for-{org}"]
    elif data:
        names = [f"for-{data_owner(data)}"]
    else:
        names = ["all"]
    for name in names:
        yield from (Digest(bytes.fromhex(id_)) for id_ in entries.listed(name, SCAN_ENTRIES_MAX))


def deletion_time(state: StateReader, grant: Digest) -> str | None:
    """When the grant's recipient stated that it has deleted the rows."""
    statement = access.deletion(state, grant)
    return None if statement is None else iso(statement.time_ms)


def _request(state: StateReader, entries: View, id_: Digest, request: Request) -> data_shapes.Request:
    basis = access.permissions.basis_of(id_, request)
    time_ms = now_ms(state)
    status = status_of(state, basis, time_ms)
    terms = terms_document(access.terms_of(state, basis))
    return {
        "id": id_.hex(),
        "data": request.data,
        "requester": request.requester,
        "purpose": request.purpose,
        "operation": request.operation.name.lower(),
        "operations": access.operation_names(store.asked_operations(entries, id_, request)),
        "terms": terms,
        "agreement": terms["agreement"],
        "words": request.words,
        "state": request.state.name.lower(),
        "status": status.name,
        "stands": access.grant_refusal(state, id_, time_ms=time_ms) is None and status.name != "blocked",
        "why_not": status.why_not,
        "why": request.why,
        "rule_line": request.rule_line or None,
        "asked": iso(request.asked_ms),
        "changed": iso(request.changed_ms),
        "sealed_versions": store.sealed_versions(entries, id_),
        "deleted": deletion_time(state, id_),
        "fetches": store.fetches(entries, id_),
    }
