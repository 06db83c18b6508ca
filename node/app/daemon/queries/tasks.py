"""Reads tasks, and what organisations lend each other."""

from dataclasses import asdict
from typing import Any

from node.app.common.timestamps import iso, now_ms
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.core.tasks import refusals
from node.ledger.contracts import access, resources, sharing, tasks
from node.ledger.contracts.contract import view
from node.ledger.contracts.resources import Amount, Lease, Offer
from node.ledger.contracts.tasks import Propose, Source, Task
from node.operator import LISTED_MAX, OperatorRefusal


def read_tasks(state: StateReader, task: str = "") -> list[dict[str, Any]]:
    """The newest `LISTED_MAX` tasks, newest first, or the one with this id."""
    book = view(state, tasks.NAME)
    ids = [task] if task else list(book.listed("all", LISTED_MAX))
    return [_task(state, Digest(bytes.fromhex(id_))) for id_ in ids]


def read_basis(state: StateReader, org: str, data: str, purpose: str) -> str | None:
    """The grant by which the organisation may have programs run on another's data set for this purpose.

    Raises `OperatorRefusal` with the reason if there is none.
    """
    if sharing.data_set(view(state, sharing.NAME), data) is None:
        raise OperatorRefusal(f"there is no data set {data}; to list them: lepton data list")
    owner, asker, nothing = data.partition("/")[0], OrgId(org), Digest(bytes(32))
    if owner == org:
        return None
    given = sharing.authorized_by(view(state, sharing.NAME), data, asker)
    requests = access.store.open_requests(view(state, access.NAME), f"{data}/{org}")
    terms = Propose("", nothing, nothing, 1, (), purpose, Amount(), 0, 0)
    why = ""
    for basis in (*([] if given is None else [given]), *requests):
        refusal = tasks.why_not_used(state, Task(asker, terms, 0), Source(data, basis), time_ms=now_ms(state))
        if refusal is None:
            return basis.hex()
        why = f" ({refusal.reason})"
    raise OperatorRefusal(
        f"you may not compute on {data}{why}: ask {owner} with lepton data request {data} --operation compute "
        f"--purpose {purpose or 'PURPOSE'!r}, and wait until it is granted"
    )


def read_resources(state: StateReader, org: str = "") -> dict[str, Any]:
    """Offers with what is free of them, leases, applications, and what each organisation gave and used.

    `org` is the organisation that asks: each offer, and each application of its own, says why it gets nothing now.
    """
    book, time_ms = view(state, resources.NAME), now_ms(state)
    offers = dict(resources.offers(book))
    providers = sorted({OrgId(key.split("/")[1]) for key, _ in book.scan("lent/")})
    orgs = sorted({*offers, *(OrgId(key.removeprefix("account/")) for key, _ in book.scan("account/"))})
    accounts = {one: resources.account(book, one, time_ms) for one in orgs}
    return {
        "offers": [
            {"org": one, "free": asdict(resources.free(book, one)), "open_now": found.is_open(time_ms), **asdict(found)}
            | {"why_not": resources.why_not_lent(book, one, _smallest(OrgId(org), found), time_ms)}
            for one, found in offers.items()
        ],
        "leases": [_lease(id_, found) for one in providers for id_, found in resources.lent(book, one)],
        "waiting": [
            _lease(id_, found)
            | {"why_not": {one: resources.why_not_lent(book, one, found, time_ms) for one in offers if one != org}}
            for id_, found in resources.waiting(book, OrgId(org) if org else None)
        ],
        "accounts": {
            one: {"gave": found.gave, "used": found.used, "balance": found.balance} for one, found in accounts.items()
        },
    }


def _smallest(org: OrgId, offer: Offer) -> Lease:
    """An application for as little as one can have of this offer."""
    return Lease(org, Amount(1, 1) if offer.most.cpu else Amount(storage_mb=1), 1, 0, 0)


def _lease(id_: Digest, found: Lease) -> dict[str, Any]:
    return {
        "id": id_.hex(),
        "holder": found.holder,
        "provider": found.provider,
        **asdict(found.amount),
        "until": iso(found.until_ms),
        "until_ms": found.until_ms,
        "ended_because": found.why,
    }


def _task(state: StateReader, id_: Digest) -> dict[str, Any]:
    book = view(state, tasks.NAME)
    found = tasks.task(book, id_)
    if found is None:
        raise OperatorRefusal(f"there is no task {id_.hex()}; to list them: lepton task list")
    progress, terms = tasks.progress(book, id_), found.terms
    return {
        "id": id_.hex(),
        "name": terms.name,
        "owner": found.owner,
        "state": progress.state.name.lower(),
        "why": progress.why,
        "proposed": iso(found.proposed_ms),
        "program": terms.program.hex(),
        "inputs": terms.inputs.hex(),
        "data": [source.data for source in terms.sources],
        "purpose": terms.purpose,
        "items": terms.items,
        "taken": progress.given,
        "accepted": progress.accepted,
        "item_ms": progress.item_ms,
        "runners": {org: one.accepted for org, one in tasks.runners(book, id_) if one.taken},
        "left_out": dict(refusals(book, id_)),
    }
