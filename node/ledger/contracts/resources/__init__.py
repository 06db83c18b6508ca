"""Resource sharing between organisations: offers, leases and fair-share accounts.

Each organisation has at most one offer. An application for a lease is pending until a provider with free capacity
accepts it. A lease reserves cores, memory, GPUs or replica storage until a given block time.

=============================  ==================================================================
key                            value
=============================  ==================================================================
``offer/<org>``                `Offer`
``lease/<id>``                 `Lease`: an application or a lease, until it is released
``waiting/<holder>/<id>``      empty; exists while the application waits
``lent/<provider>/<id>``       empty; exists until the provider has released the lease
``bandwidth/offer/<org>``      `Bandwidth`; only for offers that have some
``bandwidth/lease/<id>``       `LeasedBandwidth`; only for leases that have some
``per-member/<org>``           `Amount`: the offer's limit for one holder's leases, if it has one
``presence/<id>``              `Presence` of a lease's provider
``account/<org>``              `Account`
``allowance/<org>``            `Allowance`
=============================  ==================================================================

Refusals: not-member, bad-offer, bad-amount, bad-bandwidth, bad-length, too-many, nothing-fits, unknown-lease,
not-holder, not-party, wrong-state, bad-reason, not-absent.
"""

from collections.abc import Iterator
from dataclasses import fields, replace

from node.base.codec import encode
from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Call, Context, Contract, Examples, Method, Rejected, View, require_reason
from node.ledger.contracts.resources.accounts import NAME, Waiting, account, choose, core_ms, next_of, pay, rank
from node.ledger.contracts.resources.allowance import pay_for_items, set_rate
from node.ledger.contracts.resources.presence import (
    needs_heartbeats,
    next_report_ms,
    pay_since_heard,
    presence,
    presence_key,
)
from node.ledger.contracts.resources.types import (
    AMOUNT_MAX,
    APPLICATIONS_MAX,
    BANDWIDTH_MBIT_S_MIN,
    BANDWIDTH_SINCE,
    HEARTBEATS_SINCE,
    LEASES_MAX,
    LENGTH_MS_MAX,
    MINUTES_OF_DAY,
    ORGS_MAX,
    Account,
    Amount,
    Apply,
    ApplyBandwidth,
    Bandwidth,
    Heartbeat,
    Lease,
    LeasedBandwidth,
    LeaseEvent,
    Lend,
    Offer,
    OfferBandwidth,
    OfferTerms,
    Presence,
    Release,
    Renew,
    ReportAbsent,
)


def offer(resources: View, org: OrgId) -> Offer | None:
    """The organisation's offer, if it has one."""
    return resources.load(Offer, f"offer/{org}")


def offers(resources: View) -> Iterator[tuple[OrgId, Offer]]:
    """All offers, by organisation."""
    for key, _ in resources.scan("offer/"):
        org = OrgId(key.removeprefix("offer/"))
        current = offer(resources, org)
        assert current is not None, "the scan found it"
        yield org, current


def lease(resources: View, id_: Digest) -> Lease | None:
    """The lease or application with this id, until it is released."""
    return resources.load(Lease, _key(id_))


def lent(resources: View, provider: OrgId) -> Iterator[tuple[Digest, Lease]]:
    """The provider's leases that it has not released yet."""
    return _scan_leases(resources, f"lent/{provider}/")


def all_lent(resources: View) -> Iterator[tuple[Digest, Lease]]:
    """The leases of all providers."""
    return _scan_leases(resources, "lent/")


def waiting(resources: View, holder: OrgId | None = None) -> Iterator[tuple[Digest, Lease]]:
    """All pending applications, or those of one organisation."""
    return _scan_leases(resources, "waiting/" if holder is None else f"waiting/{holder}/")


def free(resources: View, provider: OrgId) -> Amount:
    """The part of the provider's offer that is not leased."""
    current = offer(resources, provider)
    left = Amount() if current is None else current.total
    for _, active in lent(resources, provider):
        left -= active.amount
    return left


def per_member(resources: View, provider: OrgId) -> Amount | None:
    """The offer's limit for all leases of one holder together, if it has one."""
    return resources.load(Amount, f"per-member/{provider}")


def offered_bandwidth(resources: View, org: OrgId) -> Bandwidth:
    """The bandwidth of the organisation's offer."""
    return resources.load(Bandwidth, f"bandwidth/offer/{org}") or Bandwidth()


def leased_bandwidth(resources: View, id_: Digest) -> int:
    """The Mbit/s that a lease reserves or an application asks for; 0 if none."""
    return (resources.load(LeasedBandwidth, f"bandwidth/{_key(id_)}") or LeasedBandwidth(0)).mbit_s


def free_bandwidth(resources: View, provider: OrgId) -> int:
    """The Mbit/s of the provider's offer that no lease reserves."""
    reserved = sum(leased_bandwidth(resources, id_) for id_, _ in lent(resources, provider))
    return max(0, offered_bandwidth(resources, provider).total_mbit_s - reserved)


def why_not_lent(resources: View, provider: OrgId, wanted: Lease, time_ms: int, mbit_s: int = 0) -> str | None:
    """Why the provider cannot grant this lease, with this bandwidth, now; None if it can.

    The text is shown after the provider's name. It is never stored on the ledger.
    """
    current = offer(resources, provider)
    if (never := why_never_lent(resources, provider, wanted, mbit_s)) or current is None:
        return never
    if not current.is_open(time_ms):
        return f"is only available from {_format_time(current.from_minute)} to {_format_time(current.until_minute)} UTC"
    if (limit := per_member(resources, provider)) is not None:
        held = (active.amount for _, active in lent(resources, provider) if active.holder == wanted.holder)
        if exceeded := limit.lacking(sum(held, wanted.amount)):
            return f"allows at most {_format_amount(limit, exceeded)} per member, including the leases that you hold"
    if free(resources, provider).lacking(wanted.amount) or (mbit_s and mbit_s > free_bandwidth(resources, provider)):
        ends = min(active.until_ms for _, active in lent(resources, provider))
        if ends <= time_ms:
            return "has not yet released a lease that has ended"
        return f"lacks free capacity; the next lease ends in {_count((ends - time_ms) // 60_000, 'minute')}"
    return None


def why_never_lent(resources: View, provider: OrgId, wanted: Lease, mbit_s: int = 0) -> str | None:
    """Like `why_not_lent`, but only the reasons that last until the provider changes its offer."""
    current = offer(resources, provider)
    if current is None:
        return "offers nothing"
    if wanted.holder == provider:
        return "cannot lease to itself"
    if current.orgs and wanted.holder not in current.orgs:
        return "does not offer resources to your organisation"
    if (share := per_member(resources, provider)) is not None and (exceeded := share.lacking(wanted.amount)):
        return f"allows at most {_format_amount(share, exceeded)} per member"
    if exceeded := current.most.lacking(wanted.amount):
        return f"allows at most {_format_amount(current.most, exceeded)} per lease"
    if wanted.length_ms > current.length_ms_max:
        return f"allows leases of at most {_count(current.length_ms_max // 60_000, 'minute')}"
    if mbit_s and mbit_s > (limit := offered_bandwidth(resources, provider).lease_mbit_s_max):
        return f"allows at most {limit} Mbit/s per lease" if limit else "offers no bandwidth to reserve"
    return None


def _offer(context: Context, call: Offer) -> None:
    _require_member(context)
    _drop_bandwidth(context, f"offer/{context.org}")
    if context.protocol >= HEARTBEATS_SINCE:
        context.delete(f"per-member/{context.org}")
    total, lease_max = call.total, call.most
    if total == Amount():
        context.delete(f"offer/{context.org}")
        context.emit("offered", encode(call))
        return
    hours = (call.from_minute, call.until_minute)
    if not _in_bounds(total) or not _in_bounds(lease_max) or total.lacking(lease_max):
        raise Rejected("bad-offer", "Offer whole numbers, and for one lease no more than in total.")
    if not 0 < call.length_ms_max <= LENGTH_MS_MAX or not all(0 <= minute < MINUTES_OF_DAY for minute in hours):
        raise Rejected("bad-offer", "A lease lasts up to a year, and hours are minutes of the day.")
    if len(call.orgs) > ORGS_MAX or call.orgs != tuple(sorted(set(call.orgs))):
        raise Rejected("bad-offer", f"Name at most {ORGS_MAX} organisations, each once, in ascending order.")
    context.store(f"offer/{context.org}", call)
    context.emit("offered", encode(call))


def _apply(context: Context, call: Apply) -> None:
    _require_member(context)
    if not _in_bounds(call.amount) or call.amount == Amount():
        raise Rejected("bad-amount", "Ask for whole numbers, and for more than nothing.")
    _require_length(call.length_ms)
    _require_length(call.wait_ms)
    if sum(1 for _ in context.scan(f"waiting/{context.org}/")) >= APPLICATIONS_MAX:
        raise Rejected(
            "too-many", f"At most {APPLICATIONS_MAX} of your applications wait at a time; release one first."
        )
    now = context.time_ms
    application = Lease(context.org, call.amount, call.length_ms, now, now + call.wait_ms)
    context.store(_key(context.transaction), application)
    context.put(f"waiting/{context.org}/{context.transaction.hex()}", b"")
    _emit(context, "applied", context.transaction, application)


def _offer_with_bandwidth(context: Context, call: OfferBandwidth) -> None:
    _offer(context, call.offer)
    if call.offer.total == Amount():
        raise Rejected("bad-offer", "Offer bandwidth together with cores or storage.")
    if not BANDWIDTH_MBIT_S_MIN <= call.bandwidth.lease_mbit_s_max <= call.bandwidth.total_mbit_s <= AMOUNT_MAX:
        raise Rejected(
            "bad-bandwidth", f"Offer at least {BANDWIDTH_MBIT_S_MIN} Mbit/s, and for one lease no more than in total."
        )
    context.store(f"bandwidth/offer/{context.org}", call.bandwidth)


def _offer_with_terms(context: Context, call: OfferTerms) -> None:
    if call.bandwidth == Bandwidth():
        _offer(context, call.offer)
    else:
        _offer_with_bandwidth(context, OfferBandwidth(call.offer, call.bandwidth))
    if call.offer.total == Amount():
        raise Rejected("bad-offer", "The offer is empty. Add cores or storage.")
    if call.per_member is None:
        return
    if not _in_bounds(call.per_member) or call.offer.total.lacking(call.per_member):
        raise Rejected("bad-offer", "The limit per member must not be negative or exceed the total.")
    context.store(f"per-member/{context.org}", call.per_member)


def _apply_with_bandwidth(context: Context, call: ApplyBandwidth) -> None:
    if not BANDWIDTH_MBIT_S_MIN <= call.mbit_s <= AMOUNT_MAX:
        raise Rejected("bad-bandwidth", f"Ask for at least {BANDWIDTH_MBIT_S_MIN} Mbit/s.")
    _apply(context, call.apply)
    context.store(f"bandwidth/{_key(context.transaction)}", LeasedBandwidth(call.mbit_s))


def _drop_bandwidth(context: Context, key: str) -> None:
    if context.protocol >= BANDWIDTH_SINCE:
        context.delete(f"bandwidth/{key}")


def _lend(context: Context, call: Lend) -> None:
    _require_member(context)
    if not 0 < len(call.applications) <= APPLICATIONS_MAX:
        raise Rejected("too-many", f"Name 1 to {APPLICATIONS_MAX} applications.")
    if sum(1 for _ in context.scan(f"lent/{context.org}/")) >= LEASES_MAX:
        raise Rejected("too-many", f"You have lent to {LEASES_MAX} already; wait until one ends.")
    eligible = [
        Waiting(id_, record.holder, record.asked_ms)
        for id_ in call.applications
        if (record := lease(context, id_)) is not None
        and record.provider is None
        and record.until_ms > context.time_ms
        and why_not_lent(context, context.org, record, context.time_ms, leased_bandwidth(context, id_)) is None
    ]
    if not eligible:
        raise Rejected("nothing-fits", "None of these applications waits any longer, or fits what you offer.")
    chosen = choose(context, eligible)
    record = lease(context, chosen.id)
    assert record is not None, "it was chosen from those that exist"
    now = context.time_ms
    updated = replace(record, provider=context.org, since_ms=now, until_ms=now + record.length_ms)
    context.store(_key(chosen.id), updated)
    context.delete(f"waiting/{record.holder}/{chosen.id.hex()}")
    context.put(f"lent/{context.org}/{chosen.id.hex()}", b"")
    if context.protocol >= HEARTBEATS_SINCE:
        context.store(presence_key(chosen.id), Presence(now))
    set_rate(context, free(context, context.org))
    _emit(context, "lent", chosen.id, updated)


def _heartbeat(context: Context, call: Heartbeat) -> None:
    for id_, record in list(lent(context, context.org)):
        if (last := presence(context, id_)) is not None and needs_heartbeats(record):
            pay_since_heard(context, record, last, call.online_since_ms)
            context.store(presence_key(id_), Presence(context.time_ms))


def _report_absent(context: Context, call: ReportAbsent) -> None:
    record = _load_lease(context, call.lease)
    if record.holder != context.org:
        raise Rejected("not-holder", "Only the holder of a lease can report its provider absent.")
    last = presence(context, call.lease)
    if last is None or context.time_ms < next_report_ms(record, last):
        raise Rejected("not-absent", "The provider is not overdue. To end the lease, release it.")
    if last.reported_ms is None:
        context.store(presence_key(call.lease), replace(last, reported_ms=context.time_ms))
        _emit(context, "absent", call.lease, record)
        return
    _delete_lease(context, call.lease, record)
    _emit(context, "released", call.lease, record, "the provider is offline")


def _renew(context: Context, call: Renew) -> None:
    record = _load_lease(context, call.lease)
    if record.holder != context.org:
        raise Rejected("not-holder", "Only the holder renews a lease.")
    if record.provider is None or record.why or record.until_ms <= context.time_ms:
        raise Rejected("wrong-state", "The lease has not begun or has ended; apply for a new one.")
    _require_length(call.length_ms)
    current_offer = offer(context, record.provider)
    if current_offer is None or call.length_ms > current_offer.length_ms_max:
        raise Rejected("bad-length", "The provider no longer lends for so long; ask for less.")
    updated = replace(record, length_ms=call.length_ms, until_ms=context.time_ms + call.length_ms)
    context.store(_key(call.lease), updated)
    _emit(context, "renewed", call.lease, updated)


def _release(context: Context, call: Release) -> None:
    record = _load_lease(context, call.lease)
    require_reason(call.why)
    if context.org == record.provider:
        last = presence(context, call.lease)
        _delete_lease(context, call.lease, record)
        if last is None:
            held_ms = min(context.time_ms, record.until_ms) - record.since_ms
            pay(context, record.holder, context.org, core_ms(record.amount, held_ms))
        else:
            pay_since_heard(context, record, last)
        _emit(context, "released", call.lease, record, call.why)
    elif context.org != record.holder:
        raise Rejected("not-party", "Only the holder and the provider end a lease.")
    elif record.provider is None:
        context.delete(_key(call.lease))
        _drop_bandwidth(context, _key(call.lease))
        context.delete(f"waiting/{record.holder}/{call.lease.hex()}")
        _emit(context, "released", call.lease, record, call.why)
    else:
        ended = replace(record, why=call.why or "no longer needed", until_ms=min(context.time_ms, record.until_ms))
        context.store(_key(call.lease), ended)
        _emit(context, "ended", call.lease, record, call.why)


def _delete_lease(context: Context, id_: Digest, record: Lease) -> None:
    context.delete(_key(id_))
    _drop_bandwidth(context, _key(id_))
    context.delete(f"lent/{record.provider}/{id_.hex()}")
    if presence(context, id_) is not None:
        context.delete(presence_key(id_))


def _scan_leases(resources: View, prefix: str) -> Iterator[tuple[Digest, Lease]]:
    for key, _ in resources.scan(prefix):
        id_ = Digest(bytes.fromhex(key.rpartition("/")[2]))
        record = lease(resources, id_)
        assert record is not None, "a lease is listed as long as it exists"
        yield id_, record


def _load_lease(context: Context, id_: Digest) -> Lease:
    record = lease(context, id_)
    if record is None:
        raise Rejected("unknown-lease", "No lease has this id, or it has been released.")
    return record


def _require_member(context: Context) -> None:
    if context.org not in context.members.keys:
        raise Rejected("not-member", "Only members lend and borrow.")


def _require_length(length_ms: int) -> None:
    if not 0 < length_ms <= LENGTH_MS_MAX:
        raise Rejected("bad-length", "Ask for a time of up to a year.")


def _in_bounds(amount: Amount) -> bool:
    return all(0 <= getattr(amount, field.name) <= AMOUNT_MAX for field in fields(amount))


def _format_amount(amount: Amount, names: tuple[str, ...]) -> str:
    texts = {
        "cpu": _count(amount.cpu, "core"),
        "memory_mb": f"{amount.memory_mb} MB of memory",
        "gpu": _count(amount.gpu, "GPU"),
        "storage_mb": f"{amount.storage_mb} MB of storage",
    }
    return " and ".join(texts[name] for name in names)


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def _format_time(minute: int) -> str:
    return f"{minute // 60:02}:{minute % 60:02}"


def _emit(context: Context, event: str, id_: Digest, record: Lease, reason: str = "") -> None:
    context.emit(event, encode(LeaseEvent(id_, record.holder, record.provider, reason)))


def _key(id_: Digest) -> str:
    return f"lease/{id_.hex()}"


def _examples() -> Examples:
    amount = Amount(1, 1)
    yield Call("ada", "offer", Offer(Amount(9, 9), amount, 1 << 30))
    leases = []
    for org in ("bob", "cid", "dot"):
        leases.append((yield Call(org, "apply", Apply(amount, 1 << 30, 1 << 30))))
    yield Call("ada", "lend", Lend((leases[0],)))
    yield Call("ada", "lend", Lend((leases[1],)))
    yield Call("bob", "renew", Renew(leases[0], 1 << 29))
    yield Call("ada", "heartbeat", Heartbeat(0))
    yield Call("dot", "offer-with-terms", OfferTerms(Offer(Amount(9, 9), amount, 1 << 30), per_member=amount))


RESOURCES = Contract(
    NAME,
    {
        "offer": Method(Offer, _offer),
        "apply": Method(Apply, _apply),
        "offer-with-bandwidth": Method(OfferBandwidth, _offer_with_bandwidth, since=BANDWIDTH_SINCE),
        "apply-with-bandwidth": Method(ApplyBandwidth, _apply_with_bandwidth, since=BANDWIDTH_SINCE),
        "offer-with-terms": Method(OfferTerms, _offer_with_terms, since=HEARTBEATS_SINCE),
        "lend": Method(Lend, _lend),
        "heartbeat": Method(Heartbeat, _heartbeat, since=HEARTBEATS_SINCE),
        "report-absent": Method(ReportAbsent, _report_absent, since=HEARTBEATS_SINCE),
        "renew": Method(Renew, _renew),
        "release": Method(Release, _release),
    },
    ids={"lease": "lease/"},
    examples=_examples,
)

__all__ = [
    "BANDWIDTH_MBIT_S_MIN",
    "BANDWIDTH_SINCE",
    "HEARTBEATS_SINCE",
    "NAME",
    "RESOURCES",
    "Account",
    "Amount",
    "Apply",
    "ApplyBandwidth",
    "Bandwidth",
    "Heartbeat",
    "Lease",
    "LeaseEvent",
    "Lend",
    "Offer",
    "OfferBandwidth",
    "OfferTerms",
    "Release",
    "Renew",
    "ReportAbsent",
    "Waiting",
    "account",
    "all_lent",
    "choose",
    "core_ms",
    "free",
    "free_bandwidth",
    "lease",
    "leased_bandwidth",
    "lent",
    "next_of",
    "offer",
    "offered_bandwidth",
    "offers",
    "pay",
    "pay_for_items",
    "per_member",
    "rank",
    "set_rate",
    "waiting",
    "why_never_lent",
    "why_not_lent",
]
