"""Tracks whether the provider of a lease is online, and pays it only for that time.

A provider sends a heartbeat every minute while it has leased cores. A holder whose provider is overdue reports that
twice, a minute apart, which ends the lease. One report is not enough: after the network has lacked a quorum, every
provider is overdue until its next heartbeat is in a block.

Only leases that were granted under protocol 6 or later have a `Presence`.
"""

from node.base.types import Digest
from node.ledger.contracts.contract import Context, View
from node.ledger.contracts.resources.accounts import core_ms, pay
from node.ledger.contracts.resources.types import Lease, Presence

HEARTBEAT_MS = 60_000
PAID_GAP_MS_MAX = 2 * HEARTBEAT_MS
"""A longer gap between two heartbeats earns nothing."""
ABSENT_MS = 5 * HEARTBEAT_MS
"""Allows for the restart of a daemon or a machine."""


def presence(resources: View, id_: Digest) -> Presence | None:
    """None for an application, and for a lease of an earlier protocol version."""
    return resources.load(Presence, presence_key(id_))


def needs_heartbeats(lease: Lease) -> bool:
    """Storage is free of charge, and its replicas survive an outage."""
    return bool(lease.amount.cpu or lease.amount.gpu)


def next_report_ms(lease: Lease, last: Presence) -> int:
    """From when the holder may report the provider absent, for the first or the second time."""
    if last.reported_ms is not None:
        return last.reported_ms + HEARTBEAT_MS
    if needs_heartbeats(lease):
        return last.heard_ms + ABSENT_MS
    return lease.until_ms + ABSENT_MS


def pay_since_heard(context: Context, lease: Lease, last: Presence, online_since_ms: int = 0) -> None:
    """Pay the calling provider for a lease up to now, unless it was offline meanwhile."""
    if context.time_ms - last.heard_ms > PAID_GAP_MS_MAX:
        return
    start_ms = max(last.heard_ms, online_since_ms)
    end_ms = min(context.time_ms, lease.until_ms)
    pay(context, lease.holder, context.org, core_ms(lease.amount, max(0, end_ms - start_ms)))


def presence_key(id_: Digest) -> str:
    """The key of a lease's `Presence`."""
    return f"presence/{id_.hex()}"
