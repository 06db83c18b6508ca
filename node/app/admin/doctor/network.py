"""Findings about connectivity: ports and links."""

from collections.abc import Iterator, Sequence

from node.app.admin.daemon_status import PeerInfo
from node.app.admin.doctor.clocks import OWN_CLOCK_ADVICE, rejects_proposals
from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.quorum import OUTSIDE
from node.app.admin.doctor.snapshot import Snapshot
from node.app.text.units import counted

CLOCK_FAULT = "off this member's clock"
"""The end of the reason for rejecting a proposal's time."""
CERTIFICATE_REFUSED = "Socket closed"
"""gRPC's error when the server does not accept the client's certificate."""
CERTIFICATE_UNKNOWN = "CERTIFICATE_VERIFY_FAILED"
"""gRPC's error when the client does not accept the server's certificate."""


def rotation_advice(snapshot: Snapshot, revoked: Sequence[str]) -> str:
    """Advice for replacing revoked keys, which must all be rotated in a single card."""
    if tuple(revoked) == ("data",):
        return f"rotate it: {snapshot.lepton} keys rotate data"
    renew = f"{snapshot.lepton} keys rotate {' '.join(revoked)} --card-out FILE; then"
    if "node" in revoked:
        return f"{renew} the other members run: lepton network admit FILE"
    if "organisation" in revoked:
        return f"{renew} the other members run: lepton network replace FILE"
    return f"{renew} any other member runs: lepton keys present FILE"


def ports(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether the daemon listens at the address in the settings, and can be reached at those on the card."""
    listen = snapshot.listen_port
    if snapshot.daemon is not None and not listen.open:
        advice = "check for a firewall on this machine; if `listen` in node.toml was changed, restart the daemon"
        message = f"cannot connect to {snapshot.listen} from this machine: {listen.says}"
        yield Finding("ports", Severity.PROBLEM, message, advice)
    elif snapshot.daemon is None and snapshot.daemon_failure is None and listen.open:
        advice = (
            "stop that program, or change `listen` in node.toml and publish the new address: "
            f"{snapshot.lepton} keys address HOST:PORT"
        )
        yield Finding("ports", Severity.PROBLEM, f"another program is using the port of {snapshot.listen}", advice)
    elif snapshot.daemon is not None:
        yield Finding("ports", Severity.OK, f"listening on {snapshot.listen}")
    if snapshot.daemon is None:
        return
    dialled_in = any(peer.connected and peer.dialled is False for peer in snapshot.daemon.peers)
    reached_by = snapshot.daemon.reached_by
    if snapshot.outbound.proxy is not None and not dialled_in and not any(reached_by.values()):
        message = "this member is behind a proxy, and no peer has connected to it"
        advice = "nothing to do if all other members accept connections; otherwise see docs/deploy.md"
        yield Finding("ports", Severity.NOTE, message, advice)
        return
    if reached_by and not any(reached_by.values()) and not dialled_in:
        addresses = ", ".join(port.address for port in snapshot.own_ports)
        message = (
            f"no peer can connect to this member: {' and '.join(sorted(reached_by))} tried {addresses or 'no address'}"
        )
        advice = (
            "open that port in the firewall and forward it to this machine, or publish another address: "
            f"{snapshot.lepton} keys address HOST:PORT. "
            "Until then, this member can only make outbound connections"
        )
        yield Finding("ports", Severity.WARNING, message, advice)
        return
    dialled_in = dialled_in or any(reached_by.values())
    closed = [port for port in snapshot.own_ports if not port.open]
    for port in closed:
        message = f"the published address {port.address} is unreachable from this machine: {port.says}"
        advice = f"open that port in the firewall, or publish another address: {snapshot.lepton} keys address HOST:PORT"
        severity = Severity.NOTE if dialled_in else Severity.WARNING
        yield Finding("ports", severity, message, advice)
    if snapshot.own_ports and not closed:
        addresses = ", ".join(port.address for port in snapshot.own_ports)
        by = "by other members" if dialled_in else "from this machine"
        yield Finding("ports", Severity.OK, f"the published addresses are reachable {by}: {addresses}")


def links(snapshot: Snapshot) -> Iterator[Finding]:
    """Peers that are not connected, were refused, or misbehave."""
    if snapshot.daemon is None:
        return
    peers = snapshot.daemon.peers
    yield from _refused_by_all(snapshot, peers)
    revoked = () if snapshot.ledger is None else snapshot.ledger.revoked
    is_outside = snapshot.ledger is not None and snapshot.ledger.standing in OUTSIDE
    for peer in peers:
        if not peer.connected:
            since = "since startup" if peer.since_s is None else f"for {peer.since_s:,.0f} s"
            reason = f": {_grpc_reason(peer.failure)}" if peer.failure else ""
            advice = "ask its operator to run lepton doctor; at least one of you must be able to reach the other"
            if "tls" in revoked:
                reason, advice = ": this member's TLS key was revoked", rotation_advice(snapshot, revoked)
            elif is_outside:
                reason, advice = ": this organisation is not currently a member", "see quorum"
            elif peer.failure is not None and CERTIFICATE_UNKNOWN in peer.failure:
                # After a lost disk this member knows only the genesis, and others may have renewed their certificates.
                reason = ": its certificate is unknown to this member"
                advice = (
                    f"ask its operator for its card.json, then: {snapshot.lepton} network install GENESIS --peer CARD; "
                    "and restart the daemon"
                )
            yield Finding("links", Severity.WARNING, f"{peer.org} is not connected {since}{reason}", advice)
        for kind, count in sorted(peer.refused.items()):
            message = f"{peer.org} was refused {counted(count, 'time')}: {kind}"
            yield Finding("links", Severity.NOTE, message, _REFUSAL_ADVICE.get(kind, "check the log"))
        if peer.faults or peer.dropped:
            yield _conduct(snapshot, peer)
    non_peers = {k: n - sum(p.refused.get(k, 0) for p in peers) for k, n in snapshot.daemon.refused.items()}
    for kind, count in sorted(non_peers.items()):
        # The doctor's own check of the ports causes unfinished handshakes.
        if count > 0 and (kind != "handshake" or not all(peer.connected for peer in peers)):
            yield Finding(
                "links",
                Severity.NOTE,
                f"{counted(count, 'connection')} refused: {kind}",
                _REFUSAL_ADVICE.get(kind, "check the log"),
            )
    connected = [peer for peer in peers if peer.connected]
    if connected:
        outbound = sum(peer.dialled is True for peer in connected)
        inbound = len(connected) - outbound
        message = f"{len(connected)} of {len(peers)} peers connected: {outbound} outbound, {inbound} inbound"
        yield Finding("links", Severity.OK, message)


def _conduct(snapshot: Snapshot, peer: PeerInfo) -> Finding:
    """Correct peers cause faults too, such as a proposal that is outdated after a restart. Only a ban is unusual."""
    message = (
        f"{peer.org}: {counted(peer.faults, 'fault')}, {counted(peer.dropped, 'message')} dropped, "
        f"banned {counted(peer.cuts, 'time')}; last: {peer.last_reason}"
    )
    if rejects_proposals(snapshot):
        return Finding("links", Severity.NOTE, message, f"the peer may be correct; {OWN_CLOCK_ADVICE}")
    if not peer.cuts:
        advice = "nothing to do unless the count keeps growing: restarts, outages and clock changes cause a few"
        return Finding("links", Severity.NOTE, message, advice)
    advice = f"contact the operator of {peer.org}; if this is deliberate, vote to suspend it"
    if peer.last_reason.endswith(CLOCK_FAULT):
        advice = "nothing to do if the clocks agree again: see area 'clocks'"
    return Finding("links", Severity.WARNING, message, advice)


def _refused_by_all(snapshot: Snapshot, peers: tuple[PeerInfo, ...]) -> Iterator[Finding]:
    """Detect a revoked TLS key: peers disconnect the member at once, so it may never receive the block that says so."""
    refusing = [peer for peer in peers if peer.failure is not None and CERTIFICATE_REFUSED in peer.failure]
    is_explained = snapshot.ledger is not None and (
        "tls" in snapshot.ledger.revoked or snapshot.ledger.standing in OUTSIDE
    )
    if refusing and not is_explained and not any(peer.connected for peer in peers):
        message = (
            f"no peer is connected, and {len(refusing)} of {len(peers)} refuse this member's certificate: the members "
            "may have revoked its TLS key or removed it, or its backup was older than a key rotation"
        )
        advice = f"ask another member's operator. If it was revoked: {rotation_advice(snapshot, ('tls',))}"
        advice += ". If the backup was too old, see docs/operations.md#replace-a-member-that-lost-its-keys"
        yield Finding("links", Severity.WARNING, message, advice)


def _grpc_reason(failure: str) -> str:
    """The reason at the end of gRPC's long error message."""
    if failure.startswith("cannot connect to "):
        # This one is the transport's own, and short.
        return failure.partition(": ")[2]
    return failure.rsplit(": ", 1)[-1]


_REFUSAL_ADVICE = {
    "handshake": "a client connected without a member's certificate: harmless, unless a member fails to connect",
    "no-claim": "the client was not a Lepton daemon: harmless",
    "not-a-member": "an unknown organisation or a former member: harmless",
    "wrong-certificate": "its operator must publish the card with the certificate that it uses: lepton keys present",
    "wrong-chain": "it has another genesis file: if the network was refounded, see lepton network refound --help",
    "wrong-version": "one of you must upgrade: compare the versions",
    "broke-protocol": "ask its operator which version it runs; if this is deliberate, vote to suspend it",
    "too-slow": "the connection is too slow for the traffic: check the network",
}
