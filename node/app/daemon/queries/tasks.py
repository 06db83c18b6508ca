"""Reads tasks, compute offers and leases."""

import shlex
from collections.abc import Sequence
from dataclasses import astuple

from node.app.text.timestamps import iso, now_ms
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.core.tasks import refusals
from node.edge.rpc import LISTED_MAX, OperatorRefusal, compute_shapes
from node.ledger.contracts import access, resources, sharing, tasks
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.resources import Amount, Lease, Offer
from node.ledger.contracts.tasks import Propose, Source, Task
from node.ledger.messages import refusal_message


def read_tasks(state: StateReader, task: str = "") -> list[compute_shapes.LedgerTask]:
    """The newest `LISTED_MAX` tasks, newest first, or the one with this id."""
    entries = view(state, tasks.NAME)
    ids = [task] if task else list(entries.listed("all", LISTED_MAX))
    return [_task(state, Digest(bytes.fromhex(id_))) for id_ in ids]


def read_basis(state: StateReader, org: str, data: str, purpose: str, sources: Sequence[str] = ()) -> str | None:
    """Return the id of a grant that lets `org` compute on a data set for this purpose; None if it is the owner.

    `sources` are all the task's data sets. Raises `OperatorRefusal` with the reason if there is no such grant.
    """
    if sharing.data_set(view(state, sharing.NAME), data) is None:
        raise OperatorRefusal(Message.of("there is no data set {data}; to list them: {lepton data list}", data=data))
    owner, requester, placeholder = data.partition("/")[0], OrgId(org), Digest(bytes(32))
    if owner == org:
        return None
    authorization = sharing.authorized_by(view(state, sharing.NAME), data, requester)
    requests = access.store.open_requests(view(state, access.NAME), f"{data}/{org}")
    read = tuple(Source(name, None) for name in sources)
    terms = Propose("", placeholder, placeholder, 1, read, purpose, Amount(), 0, 0)
    reason = ""
    for basis in (*([] if authorization is None else [authorization]), *requests):
        refusal = tasks.why_not_used(state, Task(requester, terms, 0), Source(data, basis), time_ms=now_ms(state))
        if refusal is None:
            return basis.hex()
        reason = f" ({refusal_message(tasks.NAME, *refusal)})"
    raise OperatorRefusal(
        Message.of(
            "you may not compute on {data}{reason}: ask {owner} with {lepton data request} {data} --operation compute "
            "--purpose {purpose}, and wait until it is granted",
            data=data,
            reason=reason,
            owner=owner,
            purpose=shlex.quote(purpose or "PURPOSE"),
        )
    )


def read_resources(state: StateReader, org: str = "") -> compute_shapes.LedgerLending:
    """Return offers and their free capacity, leases, pending applications and accounts.

    `org` is the caller. Each offer, and each of the caller's applications, says why it can't be granted now.
    """
    entries, time_ms = view(state, resources.NAME), now_ms(state)
    offers = dict(resources.offers(entries))
    orgs = sorted({*offers, *(OrgId(key.removeprefix("account/")) for key, _ in entries.scan("account/"))})
    accounts = {member: resources.account(entries, member, time_ms) for member in orgs}
    return {
        "offers": [_offer(entries, provider, offer, OrgId(org), time_ms) for provider, offer in offers.items()],
        "leases": [_lease(entries, id_, entry) for id_, entry in resources.all_lent(entries)],
        "waiting": [
            _application(entries, id_, entry, [member for member in offers if member != org], time_ms)
            for id_, entry in resources.waiting(entries, OrgId(org) if org else None)
        ],
        "accounts": {
            member: {"gave": entry.gave, "used": entry.used, "balance": entry.balance}
            for member, entry in accounts.items()
        },
    }


def _application(
    entries: View, id_: Digest, entry: Lease, providers: list[OrgId], time_ms: int
) -> compute_shapes.Application:
    mbit_s = resources.leased_bandwidth(entries, id_)
    return {
        **_lease(entries, id_, entry),
        "why_not": {org: resources.why_not_lent(entries, org, entry, time_ms, mbit_s) for org in providers},
        "possible": [org for org in providers if resources.why_never_lent(entries, org, entry, mbit_s) is None],
    }


def _offer(entries: View, provider: OrgId, offer: Offer, applicant: OrgId, time_ms: int) -> compute_shapes.LedgerOffer:
    smallest, bandwidth = _smallest_lease(applicant, offer), resources.offered_bandwidth(entries, provider)
    per_member = resources.per_member(entries, provider)
    most = Amount(*map(min, astuple(offer.most), astuple(per_member or offer.most), strict=True))
    return {
        "org": provider,
        "free": _amount(resources.free(entries, provider)),
        "open_now": offer.is_open(time_ms),
        "total": _amount(offer.total),
        "most": _amount(most),
        "per_member": None if per_member is None else _amount(per_member),
        "length_ms_max": offer.length_ms_max,
        "orgs": list(offer.orgs),
        "from_minute": offer.from_minute,
        "until_minute": offer.until_minute,
        "why_not": resources.why_not_lent(entries, provider, smallest, time_ms),
        "is_possible": resources.why_never_lent(entries, provider, smallest) is None,
        "bandwidth_mbit_s": {
            "total": bandwidth.total_mbit_s,
            "free": resources.free_bandwidth(entries, provider),
            "most": bandwidth.lease_mbit_s_max,
        },
    }


def _amount(amount: Amount) -> compute_shapes.Amount:
    return {"cpu": amount.cpu, "memory_mb": amount.memory_mb, "gpu": amount.gpu, "storage_mb": amount.storage_mb}


def _smallest_lease(org: OrgId, offer: Offer) -> Lease:
    """The smallest possible application for this offer."""
    return Lease(org, Amount(1, 1) if offer.most.cpu else Amount(storage_mb=1), 1, 0, 0)


def _lease(entries: View, id_: Digest, lease: Lease) -> compute_shapes.Lease:
    return {
        "id": id_.hex(),
        "holder": lease.holder,
        "provider": lease.provider,
        **_amount(lease.amount),
        "bandwidth_mbit_s": resources.leased_bandwidth(entries, id_),
        "until": iso(lease.until_ms),
        "until_ms": lease.until_ms,
        "ended_because": lease.why,
        "in_use": None,  # `Resources.get` asks the provider.
    }


def _task(state: StateReader, id_: Digest) -> compute_shapes.LedgerTask:
    entries = view(state, tasks.NAME)
    task = tasks.task(entries, id_)
    if task is None:
        raise OperatorRefusal(Message.of("there is no task {id}; to list them: {lepton task list}", id=id_.hex()))
    progress, terms = tasks.progress(entries, id_), task.terms
    return {
        "id": id_.hex(),
        "name": terms.name,
        "owner": task.owner,
        "state": progress.state.name.lower(),
        "why": progress.why,
        "stopped_here": False,  # `ConsentReport` sets it from the journal.
        "proposed": iso(task.proposed_ms),
        "program": terms.program.hex(),
        "inputs": terms.inputs.hex(),
        "data": [source.data for source in terms.sources],
        "purpose": terms.purpose,
        "items": terms.items,
        "taken": progress.given,
        "accepted": max(0, progress.accepted),
        "item_ms": progress.item_ms,
        "runners": {org: runner.accepted for org, runner in tasks.runners(entries, id_) if runner.taken},
        "left_out": dict(refusals(entries, id_)),
    }
