"""Findings about the connection between this member and the others: ports, clocks and links."""

from collections.abc import Iterator, Sequence
from statistics import median_high, median_low

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.quorum import OUTSIDE
from node.app.admin.doctor.snapshot import PeerInfo, Snapshot
from node.app.common.units import counted

CLOCK_MS_OFF = 1_000
CERTIFICATE_REFUSED = "Socket closed"
"""gRPC's error when the server does not accept the client's certificate."""
CERTIFICATE_UNKNOWN = "CERTIFICATE_VERIFY_FAILED"
"""gRPC's error when the client does not accept the server's certificate."""


def renewal_of(seen: Snapshot, revoked: Sequence[str]) -> str:
    """What to do after the members revoked these keys, which must all be renewed with one card."""
    if tuple(revoked) == ("data",):
        return f"renew it: {seen.lepton} keys rotate data"
    renew = f"{seen.lepton} keys rotate {' '.join(revoked)} --card-out FILE; then"
    if "node" in revoked:
        return f"{renew} the members: lepton network admit FILE"
    if "organisation" in revoked:
        return f"{renew} the members: lepton network replace FILE"
    return f"{renew} any other member: lepton keys present FILE"


def ports(seen: Snapshot) -> Iterator[Finding]:
    """Whether the daemon listens at the address in the settings, and can be reached at those on the card."""
    listen = seen.listen_port
    if seen.daemon is not None and not listen.open:
        advice = "check for a firewall on this machine; if `listen` in node.toml was changed, restart the daemon"
        yield Finding("ports", Severity.PROBLEM, f"nothing answers at {listen.address}: {listen.says}", advice)
    elif seen.daemon is None and seen.daemon_failure is None and listen.open:
        advice = (
            "stop that program, or change `listen` in node.toml and publish the new address: "
            f"{seen.lepton} keys address HOST:PORT"
        )
        yield Finding("ports", Severity.PROBLEM, f"another program listens at {listen.address}", advice)
    elif seen.daemon is not None:
        yield Finding("ports", Severity.OK, f"listens at {listen.address}")
    if seen.daemon is None:
        return
    dialled_in = any(peer.connected and peer.dialled is False for peer in seen.daemon.peers)
    reached_by = seen.daemon.reached_by
    if reached_by and not any(reached_by.values()) and not dialled_in:
        listed = ", ".join(port.address for port in seen.own_ports)
        says = f"no other member can dial this one: {' and '.join(sorted(reached_by))} tried {listed or 'no address'}"
        advice = (
            "open that port in the firewall and forward it to this machine, or publish another address: "
            f"{seen.lepton} keys address HOST:PORT. Until then this member reaches only those that it can dial itself"
        )
        yield Finding("ports", Severity.WARNING, says, advice)
        return
    dialled_in = dialled_in or any(reached_by.values())
    closed = [port for port in seen.own_ports if not port.open]
    for port in closed:
        says = f"{port.address}, which is on the card, cannot be reached from here: {port.says}"
        advice = f"open that port in the firewall, or publish another address: {seen.lepton} keys address HOST:PORT"
        severity = Severity.NOTE if dialled_in else Severity.WARNING
        yield Finding("ports", severity, says, advice)
    if seen.own_ports and not closed:
        listed = ", ".join(port.address for port in seen.own_ports)
        by = "by other members" if dialled_in else "from here"
        yield Finding("ports", Severity.OK, f"the card's addresses can be reached {by}: {listed}")


def clocks(seen: Snapshot) -> Iterator[Finding]:
    """Compare this machine's clock with the peers' clocks."""
    if seen.daemon is None:
        if seen.ledger is not None and seen.ledger.head_time_ms > seen.now_ms + CLOCK_MS_OFF:
            ahead_s = (seen.ledger.head_time_ms - seen.now_ms) / 1000
            says = f"this machine's clock is at least {ahead_s:,.0f} s behind the last block"
            yield Finding("clocks", Severity.PROBLEM, says, "set the clock, and synchronise it with NTP")
        return
    ahead = {peer.org: peer.clock_ahead_ms for peer in seen.daemon.peers if peer.clock_ahead_ms is not None}
    if not ahead:
        return
    tolerance_ms = seen.ledger.time_tolerance_ms if seen.ledger is not None else 10 * CLOCK_MS_OFF
    # Include this clock in the median: if one of three clocks is wrong, the other two must not be blamed.
    all_ms = (0, *ahead.values())
    middle_ms = min(median_low(all_ms), median_high(all_ms), key=abs)
    if abs(middle_ms) > CLOCK_MS_OFF:
        off = f"{abs(middle_ms):,.0f} ms {'behind' if middle_ms > 0 else 'ahead of'}"
        severity = Severity.PROBLEM if abs(middle_ms) > tolerance_ms / 2 else Severity.WARNING
        says = f"this machine's clock is {off} most others'; beyond {tolerance_ms:,} ms its blocks are rejected"
        yield Finding("clocks", severity, says, "set the clock, and synchronise it with NTP")
        return
    off_by = {org: ms for org, ms in ahead.items() if abs(ms) > CLOCK_MS_OFF}
    for org, ms in sorted(off_by.items()):
        says = f"the clock of {org} is {abs(ms):,} ms {'ahead' if ms > 0 else 'behind'}"
        severity = Severity.WARNING if abs(ms) > tolerance_ms / 2 else Severity.NOTE
        yield Finding("clocks", severity, says, f"ask the operator of {org} to synchronise its clock with NTP")
    if not off_by:
        widest = max(abs(ms) for ms in ahead.values())
        yield Finding(
            "clocks", Severity.OK, f"the clocks of {counted(len(ahead), 'peer')} are within {widest:,} ms of this one"
        )


def links(seen: Snapshot) -> Iterator[Finding]:
    """Peers that are not connected, were refused, or misbehave."""
    if seen.daemon is None:
        return
    peers = seen.daemon.peers
    yield from _refused_by_all(seen, peers)
    revoked = () if seen.ledger is None else seen.ledger.revoked
    is_outside = seen.ledger is not None and seen.ledger.standing in OUTSIDE
    for peer in peers:
        if not peer.connected:
            since = "since the start" if peer.since_s is None else f"for {peer.since_s:,.0f} s"
            why = f": {_short(peer.failure)}" if peer.failure else ""
            advice = "ask its operator whether it runs; one of you must be able to reach the other: lepton doctor"
            if "tls" in revoked:
                why, advice = ": this member's TLS key was revoked", renewal_of(seen, revoked)
            elif is_outside:
                why, advice = ": this organisation is not a member at present", "see quorum"
            elif peer.failure is not None and CERTIFICATE_UNKNOWN in peer.failure:
                # After a lost disk this member knows only the genesis, and others may have renewed their certificates.
                why = ": it uses another certificate than this member knows"
                advice = (
                    f"ask its operator for its card.json, then: {seen.lepton} network install GENESIS --peer CARD; "
                    "and start the daemon again"
                )
            yield Finding("links", Severity.WARNING, f"{peer.org} is not connected {since}{why}", advice)
        for kind, count in sorted(peer.refused.items()):
            says = f"{peer.org} was refused {count} times: {kind}"
            yield Finding("links", Severity.NOTE, says, _REFUSALS.get(kind, "look at the log"))
        if peer.faults or peer.dropped:
            says = f"{peer.org}: {peer.faults} faults, {peer.dropped} messages dropped, disconnected {peer.cuts} times"
            says += f"; last: {peer.last_reason}"
            severity = Severity.WARNING if peer.cuts else Severity.NOTE
            yield Finding(
                "links",
                severity,
                says,
                f"ask the operator of {peer.org}; if it does that on purpose, vote to suspend it",
            )
    strangers = {k: n - sum(p.refused.get(k, 0) for p in peers) for k, n in seen.daemon.refused.items()}
    for kind, count in sorted(strangers.items()):
        # The doctor's own check of the ports causes unfinished handshakes.
        if count > 0 and (kind != "handshake" or not all(peer.connected for peer in peers)):
            yield Finding(
                "links", Severity.NOTE, f"{count} connections refused: {kind}", _REFUSALS.get(kind, "look at the log")
            )
    up = [peer for peer in peers if peer.connected]
    if up:
        ours = sum(peer.dialled is True for peer in up)
        says = f"{len(up)} of {len(peers)} peers connected: {ours} by this member, {len(up) - ours} by the peer"
        yield Finding("links", Severity.OK, says)


def _refused_by_all(seen: Snapshot, peers: tuple[PeerInfo, ...]) -> Iterator[Finding]:
    """Detect a revoked TLS key: peers disconnect the member at once, so it may never receive the block that says so."""
    closing = [peer for peer in peers if peer.failure is not None and CERTIFICATE_REFUSED in peer.failure]
    known = seen.ledger is not None and ("tls" in seen.ledger.revoked or seen.ledger.standing in OUTSIDE)
    if closing and not known and not any(peer.connected for peer in peers):
        says = (
            f"no peer is connected, and {len(closing)} of {len(peers)} refuse this member's certificate: the members "
            "may have revoked its TLS key, or removed it"
        )
        advice = f"ask another member's operator. If it was revoked: {renewal_of(seen, ('tls',))}"
        yield Finding("links", Severity.WARNING, says, advice)


def _short(failure: str) -> str:
    """The reason at the end of gRPC's long error message."""
    return failure.rsplit(": ", 1)[-1]


_REFUSALS = {
    "handshake": "somebody connected without a member's certificate: harmless, unless a member fails to connect",
    "no-claim": "a program connected that is not a member's daemon: harmless",
    "not-a-member": "a stranger or a former member: harmless",
    "wrong-certificate": "its operator must publish the card with the certificate that it uses: lepton keys present",
    "wrong-chain": "it belongs to another network: its operator should check its genesis file",
    "wrong-version": "one of you must upgrade: compare the versions",
    "broke-protocol": "ask its operator which version it runs; if it does that on purpose, vote to suspend it",
    "too-slow": "the connection to it is too slow for what is sent: check the network",
}
