"""Adjusts the state for a successor whose time is before the old chain's. Whatever had expired stays ended.

These rules run after those of `carry`, which end all jobs, studies, tasks and motions. A context has the new time.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Final

from node.base.codec import decode
from node.ledger.contracts import access, agreements, membership, resources
from node.ledger.contracts.access.terms import GrantTerms
from node.ledger.contracts.contract import Context
from node.ledger.contracts.membership.cards import TLS_OVERLAP_MS, end_overlaps
from node.ledger.contracts.resources.accounts import HOUR_MS
from node.ledger.contracts.resources.types import Account, Lease, Presence
from node.ledger.refounding.carry import id_in, short_id

EXPIRED: Final = "it had expired before the ledger's time was reset"

ResetRule = Callable[[Context, int], Iterator[str]]
"""Like `carry.Rule`, but also gets the time of the old chain's last block."""


def _access(context: Context, old_ms: int) -> Iterator[str]:
    for key, value in context.scan("terms/"):
        terms = decode(GrantTerms, value)
        if terms.ends_ms is not None and context.time_ms < terms.ends_ms <= old_ms:
            context.store(key, replace(terms, ends_ms=context.time_ms))
            yield f"grant {short_id(id_in(key))}, which had expired by the ledger's time"


def _agreements(context: Context, old_ms: int) -> Iterator[str]:
    # The parties have signed the terms, so the date in those stays.
    for key, value in context.scan("agreement/"):
        record = decode(agreements.Agreement, value)
        if record.withdrawn is None and context.time_ms < record.terms.expires_ms <= old_ms:
            withdrawn = agreements.Withdrawn(record.drafter, EXPIRED, context.time_ms)
            context.store(key, replace(record, withdrawn=withdrawn))
            yield f"agreement {short_id(id_in(key))} ({record.terms.title}), which had expired by the ledger's time"


def _membership(context: Context, old_ms: int) -> Iterator[str]:
    # Otherwise, a replaced certificate would stay valid until the old time, and a node key could not be rotated.
    end_overlaps(context, old_ms + TLS_OVERLAP_MS)
    for key, value in context.scan("rotated/"):
        remaining_ms = max(0, decode(int, value) - old_ms)
        context.store(key, context.time_ms + remaining_ms)
    yield from ()


def _resources(context: Context, old_ms: int) -> Iterator[str]:
    now_ms = context.time_ms
    for key, value in context.scan("account/"):
        account = decode(Account, value)
        hour = min(account.hour, now_ms // HOUR_MS)
        context.store(key, replace(account, hour=hour, served_ms=min(account.served_ms, now_ms)))
    for key, value in context.scan("presence/"):
        context.store(key, Presence(min(decode(Presence, value).heard_ms, now_ms)))
    for key, value in context.scan("lease/"):
        lease = decode(Lease, value)
        remaining_ms = max(0, lease.until_ms - old_ms)
        moved = replace(
            lease,
            asked_ms=min(lease.asked_ms, now_ms),
            since_ms=min(lease.since_ms, now_ms),
            until_ms=min(lease.until_ms, now_ms + remaining_ms),
        )
        context.store(key, moved)
        if now_ms < lease.until_ms <= old_ms:
            yield f"lease {short_id(id_in(key))}, which had expired by the ledger's time"


RESET_RULES: Final[Mapping[str, ResetRule]] = {
    access.NAME: _access,
    agreements.NAME: _agreements,
    membership.NAME: _membership,
    resources.NAME: _resources,
}
"""In the other contracts, the times that carry over only record when something happened, or are an owner's own rule."""
