"""Findings about the links to peers."""

from collections.abc import Iterator, Sequence

from node.app.admin.daemon_status import DaemonInfo, PeerInfo
from node.app.admin.doctor.clocks import OWN_CLOCK_ADVICE, rejects_proposals
from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.quorum import OUTSIDE
from node.app.admin.doctor.snapshot import Snapshot
from node.app.text.presence import refuses_certificate
from node.app.text.units import counted
from node.base.messages import Message

CLOCK_FAULT = "off this member's clock"
"""The end of the reason for rejecting a proposal's time."""
CERTIFICATE_UNKNOWN = "CERTIFICATE_VERIFY_FAILED"
"""gRPC's error when the client does not accept the server's certificate."""


def rotation_advice(revoked: Sequence[str]) -> str:
    """Advice for replacing revoked keys, which must all be rotated in a single card."""
    if tuple(revoked) == ("data",):
        return Message.of("rotate it: {lepton keys rotate} data")
    renew = Message.of("{lepton keys rotate} {revoked} --card-out FILE; then", revoked=" ".join(revoked))
    if "node" in revoked:
        return Message.of("{renew} the other members run: {lepton network admit elsewhere} FILE", renew=renew)
    if "organisation" in revoked:
        return Message.of("{renew} the other members run: {lepton network replace elsewhere} FILE", renew=renew)
    return Message.of("{renew} any other member runs: {lepton keys present elsewhere} FILE", renew=renew)


def links(snapshot: Snapshot) -> Iterator[Finding]:
    """Peers that are not connected, were refused, or misbehave."""
    if snapshot.daemon is None:
        return
    if snapshot.daemon.admission is not None or snapshot.daemon.download is not None:
        # Links are refused by design until the members have admitted this organisation and it knows their keys.
        return
    peers = snapshot.daemon.peers
    yield from _refused_by_all(snapshot, peers)
    for peer in peers:
        if not peer.connected:
            since = "since startup" if peer.since_s is None else f"for {peer.since_s:,.0f} s"
            reason, advice = _why_unconnected(snapshot, snapshot.daemon, peer)
            yield Finding("links", Severity.WARNING, f"{peer.org} is not connected {since}: {reason}", advice)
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


def _why_unconnected(snapshot: Snapshot, daemon: DaemonInfo, peer: PeerInfo) -> tuple[str, str]:
    """The reason why there is no link to the peer, and the advice."""
    ledger = snapshot.ledger
    if ledger is not None and "tls" in ledger.revoked:
        return "this member's TLS key was revoked", rotation_advice(ledger.revoked)
    if ledger is not None and ledger.standing in OUTSIDE:
        return "this organisation is not currently a member", "see quorum"
    failure = peer.failure or "no connection was made"
    if CERTIFICATE_UNKNOWN in failure:
        return _unknown_certificate(snapshot, daemon)
    reason = _grpc_reason(failure)
    ask = Message.of("ask its operator to run {lepton doctor elsewhere}")
    if refuses_certificate(failure) or peer.refused:
        # A connection may have been made, so the network is not known to be at fault.
        return reason, ask
    if peer.linked_with:
        reason += f". It is online, with links to {', '.join(peer.linked_with)}"
        # Only its own doctor can tell what is wrong with its address.
        advice = ask + ". If that finds no fault, see area 'ports' here, and check the firewalls between the two of you"
        return f"{reason}, but neither of you accepts the other's connections", advice
    if not any(other.connected for other in daemon.peers):
        return reason, ask + "; at least one of you must be able to reach the other"
    out_of_reach = [other for other in daemon.peers if not other.connected and not other.linked_with]
    if len(out_of_reach) == 1:
        advice = Message.of(
            "ask its operator to start the daemon, or to run {lepton doctor elsewhere} if it is running"
        )
        return f"{reason}. It seems to be offline or cut off, as no other peer has a link to it", advice
    # From one side of a split, the other side looks the same as machines that are down.
    advice = "ask its operator whether the daemon is running. If it is, check the routes and firewalls between you"
    return f"{reason}. No connected peer reaches it either, so it is down or the network is split", advice


def _unknown_certificate(snapshot: Snapshot, daemon: DaemonInfo) -> tuple[str, str]:
    reason = "its certificate is unknown to this member"
    if any(peer.connected for peer in daemon.peers):
        # This member gets new certificates from the ledger, so the address probably leads to another server.
        return reason, Message.of(
            "wait until this member has caught up; if this persists, ask its operator to run {lepton doctor elsewhere}"
        )
    # After a restore from an old backup, all peers may have renewed their certificates.
    return reason, Message.of("ask any member for an invite, then run: {lepton network join} INVITE")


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
    refusing = [peer for peer in peers if refuses_certificate(peer.failure)]
    is_explained = snapshot.ledger is not None and (
        "tls" in snapshot.ledger.revoked or snapshot.ledger.standing in OUTSIDE
    )
    if refusing and not is_explained and not any(peer.connected for peer in peers):
        message = (
            f"no peer is connected, and {len(refusing)} of {len(peers)} refuse this member's certificate: the members "
            "may have revoked its TLS key or removed it, or its backup was older than a key rotation"
        )
        advice = "ask another member's operator. If it was revoked: " + rotation_advice(("tls",))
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
    "wrong-certificate": Message.of(
        "its operator must publish the card with the certificate that it uses: {lepton keys present elsewhere}"
    ),
    "wrong-chain": Message.of(
        "it has another genesis file: if the network was refounded, see {lepton network refound} --help"
    ),
    "wrong-version": "one of you must upgrade: compare the versions",
    "broke-protocol": "ask its operator which version it runs; if this is deliberate, vote to suspend it",
    "too-slow": "the connection is too slow for the traffic: check the network",
}
