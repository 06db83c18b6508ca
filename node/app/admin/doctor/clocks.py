"""Findings about clocks. A difference is blamed on a clock only if most of the others agree with each other."""

from collections.abc import Iterator
from statistics import median_high, median_low

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.app.text.timestamps import iso
from node.app.text.units import counted
from node.base.messages import Message

CLOCK_MS_OFF = 1_000
OWN_CLOCK_ADVICE = "first synchronize this machine's clock: see area 'clocks'"


def own_clock_behind_ms(snapshot: Snapshot) -> int:
    """How far this machine's clock is behind most others; negative if it is ahead, and 0 if they don't outvote it."""
    # Include this clock in the median: if one of three clocks is wrong, the other two must not be blamed.
    all_ms = (0, *_peers_ahead_ms(snapshot).values())
    middle_ms = min(median_low(all_ms), median_high(all_ms), key=abs)
    return middle_ms if abs(middle_ms) > CLOCK_MS_OFF else 0


def rejects_proposals(snapshot: Snapshot) -> bool:
    """Whether this machine's clock is so wrong that correct peers seem faulty."""
    return abs(own_clock_behind_ms(snapshot)) > _tolerance_ms(snapshot) / 2


def clocks(snapshot: Snapshot) -> Iterator[Finding]:
    """Compare this machine's clock with the peers' clocks."""
    if not (ahead := _peers_ahead_ms(snapshot)):
        return
    tolerance_ms = _tolerance_ms(snapshot)
    if behind_ms := own_clock_behind_ms(snapshot):
        offset = f"{abs(behind_ms):,.0f} ms {'behind' if behind_ms > 0 else 'ahead of'}"
        severity = Severity.PROBLEM if rejects_proposals(snapshot) else Severity.WARNING
        message = Message.of(
            "this machine's clock is {offset} most peers'; beyond {tolerance_ms:,} ms its blocks are rejected",
            offset=offset,
            tolerance_ms=tolerance_ms,
        )
        yield Finding("clocks", severity, message, "synchronize the clock with NTP")
        return
    offsets_ms = {org: ms for org, ms in ahead.items() if abs(ms) > CLOCK_MS_OFF}
    is_confirmed = 2 * len(offsets_ms) < len(ahead) + 1
    for org, ms in sorted(offsets_ms.items()):
        severity = Severity.WARNING if abs(ms) > tolerance_ms / 2 else Severity.NOTE
        if is_confirmed:
            message = Message.of(
                "the clock of {org} is {offset_ms:,} ms {direction}",
                org=org,
                offset_ms=abs(ms),
                direction="ahead" if ms > 0 else "behind",
            )
            advice = f"ask the operator of {org} to synchronize its clock with NTP"
        else:
            offset = f"{abs(ms):,} ms {'behind' if ms > 0 else 'ahead of'}"
            message = Message.of(
                "this machine's clock is {offset} that of {org}; either may be wrong", offset=offset, org=org
            )
            advice = f"check that this clock is synchronized with NTP; if it is, tell the operator of {org}"
        yield Finding("clocks", severity, message, advice)
    if not offsets_ms:
        offset_ms_max = max(abs(ms) for ms in ahead.values())
        yield Finding("clocks", Severity.OK, f"within {offset_ms_max:,} ms of {counted(len(ahead), 'peer')}")


def ledger_ahead(snapshot: Snapshot) -> Iterator[Finding]:
    """Compare this machine's clock with the last block's time, unless the peers show that the clock is wrong."""
    if snapshot.ledger is None:
        return
    head_ms = snapshot.ledger.head_time_ms
    ahead_ms = head_ms - snapshot.now_ms - max(0, own_clock_behind_ms(snapshot))
    # A proposer may date its block ahead by the tolerance, which must not raise an alert at the others.
    allowed_ms = CLOCK_MS_OFF if snapshot.daemon is None else 2 * _tolerance_ms(snapshot)
    if ahead_ms <= allowed_ms:
        return
    message = Message.of(
        "the ledger is ahead: this machine's clock is at least {seconds:,.0f} s behind the last block, which "
        "is dated {time}",
        seconds=ahead_ms / 1000,
        time=iso(head_ms),
    )
    advice = Message.of(
        "synchronize the clock with NTP. If it is right, wait until that time, or reset the ledger's time with "
        "the other members: {lepton network refound} FILE --reset-time --with ORG"
    )
    yield Finding("clocks", Severity.PROBLEM, message, advice)


def _peers_ahead_ms(snapshot: Snapshot) -> dict[str, int]:
    """The measurement of a disconnected peer is outdated."""
    peers = () if snapshot.daemon is None else snapshot.daemon.peers
    return {peer.org: peer.clock_ahead_ms for peer in peers if peer.connected and peer.clock_ahead_ms is not None}


def _tolerance_ms(snapshot: Snapshot) -> int:
    return snapshot.ledger.time_tolerance_ms if snapshot.ledger is not None else 10 * CLOCK_MS_OFF
