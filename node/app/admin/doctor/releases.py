"""Findings about versions: the releases that the members run, and the ledger's protocol and CEL versions.

A peer reports its own version. It is used for advice only, and is quoted only if it looks like a version.
"""

from collections.abc import Iterable, Iterator

from node.app.admin.daemon_status import PeerInfo
from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.app.text.units import counted
from node.base.messages import Message
from node.base.releases import release_numbers
from node.ledger.protocol import LATEST, RELEASES

SECURITY_RELEASE = "0.9.0"
"""The latest release with security fixes."""
PROTOCOL_RELEASE = RELEASES[LATEST]
"""The first release that supports the latest protocol version."""

_INSTALL = "install a newer Lepton and restart the daemon"


def protocol(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether an upgrade of the ledger's protocol version is pending, and whether the members are ready for it."""
    if snapshot.ledger is None:
        return
    current, votes = snapshot.ledger.protocol, snapshot.ledger.upgrade_votes
    message = f"the network uses protocol version {current}"
    if current > LATEST:
        yield Finding("protocol", Severity.PROBLEM, f"{message}; this Lepton supports up to {LATEST}", _INSTALL)
    elif current < LATEST:
        voters = votes.get(LATEST, ())
        pending = f"{message}; an upgrade to version {LATEST} is pending (votes: {', '.join(voters) or 'none'})"
        if current == 3:
            pending += ". Until then, studies cannot continue without an owner, and sites refuse some queries"
        yield Finding("protocol", Severity.WARNING, pending, _vote_advice(snapshot, snapshot.org in voters))
    if outdated := _older_than(_peers(snapshot), RELEASES[current]) if current in RELEASES else []:
        message += f", so members with older releases cannot vote or train: {_format_versions(outdated)}"
        advice = f"ask their operators to install Lepton {PROTOCOL_RELEASE} or later and restart their daemons"
        yield Finding("protocol", Severity.WARNING, message, advice)
    elif current == LATEST:
        yield Finding("protocol", Severity.OK, message)
    for version, voters in sorted(votes.items()):
        if version > max(current, LATEST):
            message = f"{', '.join(voters)} voted for protocol version {version}, which this Lepton does not support"
            yield Finding("protocol", Severity.WARNING, message, f"before the motion passes, {_INSTALL}")


def versions(snapshot: Snapshot) -> Iterator[Finding]:
    """The versions of Lepton that this member and its peers run, and whether a new version of CEL is needed soon."""
    for height, version in () if snapshot.ledger is None else snapshot.ledger.cel_coming:
        message = f"from height {height}, contracts require CEL {version}, which is not installed here"
        advice = Message.of(
            "at that height stop the daemon, install cel-expr-python {version}, and start it: {lepton run}",
            version=version,
        )
        yield Finding("versions", Severity.WARNING, message, advice)
    if snapshot.daemon is None:
        return
    own = snapshot.daemon.version
    known = [peer for peer in snapshot.daemon.peers if peer.software is not None]
    if vulnerable := _older_than(known, SECURITY_RELEASE):
        message = f"peers without the security fixes of {SECURITY_RELEASE}: {_format_versions(vulnerable)}"
        advice = (
            f"ask their operators to install Lepton {SECURITY_RELEASE} or later and restart their daemons, one member "
            "at a time; CHANGELOG.md lists the fixes"
        )
        yield Finding("versions", Severity.WARNING, message, advice)
    if different := [peer for peer in known if peer.software != own and peer not in vulnerable]:
        message = f"this member runs {own}; others: {_format_versions(different)}"
        yield Finding("versions", Severity.NOTE, message, "upgrade the older members, one at a time")
    elif known and not vulnerable:
        yield Finding("versions", Severity.OK, f"same version as {counted(len(known), 'peer')}: {own}")


def _vote_advice(snapshot: Snapshot, has_voted: bool) -> str:
    vote = Message.of("vote for it: {lepton network upgrade}")
    if has_voted:
        vote = Message.of("ask the other members to run: {lepton network upgrade elsewhere}")
    required = f"Lepton {PROTOCOL_RELEASE} or later"
    if snapshot.daemon is None:
        return f"once every member runs {required}, " + vote
    outdated = [peer.org for peer in _older_than(snapshot.daemon.peers, PROTOCOL_RELEASE)]
    offline = [peer.org for peer in snapshot.daemon.peers if peer.software is None]
    steps = []
    if outdated:
        steps.append(f"wait for {', '.join(sorted(outdated))} to run {required}")
    if offline:
        steps.append(f"check that {', '.join(offline)} (offline) will run {required}")
    if not steps:
        return vote
    return f"{' and '.join(steps)}, because older releases stop voting and training after the upgrade; then " + vote


def _peers(snapshot: Snapshot) -> tuple[PeerInfo, ...]:
    return () if snapshot.daemon is None else snapshot.daemon.peers


def _older_than(peers: Iterable[PeerInfo], release: str) -> list[PeerInfo]:
    return [peer for peer in peers if peer.software is not None and _is_older(peer.software, release)]


def _is_older(version: str, release: str) -> bool:
    """Whether `version` precedes `release`. Text that is not a version does."""
    return release_numbers(version) < release_numbers(release)


def _format_versions(peers: Iterable[PeerInfo]) -> str:
    return ", ".join(
        f"{peer.org} {peer.software if release_numbers(peer.software or '') else '(unrecognized version)'}"
        for peer in peers
    )
