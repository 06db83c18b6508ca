"""Findings about consensus: whether blocks can be made, and which members are missing or behind."""

from collections.abc import Iterable, Iterator

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import ConsensusInfo, DaemonInfo, Snapshot

ROUNDS_USUAL = 1
"""One extra round is normal when its proposer is away; more mean that something is wrong."""
LATE_HEARTBEATS = 2
BEHIND_BLOCKS = 5
"""A peer's reported height may be this old, because blocks are made while the report travels."""
OUTSIDE = {None: "not admitted yet", "suspended": "suspended", "removed": "removed from the network, or has left it"}
"""Standings of organisations that may not connect, in words."""


def quorum(seen: Snapshot) -> Iterator[Finding]:
    """Whether enough members are connected, vote, and have caught up."""
    daemon = seen.daemon
    if daemon is None or daemon.agreement is None:
        return
    at = daemon.agreement
    linked = {peer.org for peer in daemon.peers if peer.connected} | {seen.org}
    present = [org for org in at.members if org in linked]
    missing = [org for org in at.members if org not in linked]
    if seen.ledger is not None and seen.ledger.standing in OUTSIDE and not linked - {seen.org}:
        # The members refuse its connections, so it cannot see how they are.
        says = f"this organisation is {OUTSIDE[seen.ledger.standing]}, so it cannot see whether the members make blocks"
        yield Finding("quorum", Severity.PROBLEM, says, f"ask the members to admit it: {seen.lepton} network apply")
        return
    if len(present) < at.quorum:
        short = at.quorum - len(present)
        says = (
            f"no block can be made: {at.quorum} of {len(at.members)} members must agree, {len(present)} are connected; "
            f"missing: {_listed(seen, missing)}"
        )
        yield Finding("quorum", Severity.PROBLEM, says, f"bring back {short} of: {', '.join(missing)}")
    elif daemon.silent_because is not None and seen.org in present:
        yield _without_own_vote(at, present, missing)
    elif at.wanted and at.round > ROUNDS_USUAL:
        yield _stuck(seen, at, present)
    else:
        spare = len(present) - at.quorum
        says = (
            f"{len(present)} of {len(at.members)} members are connected, {at.quorum} must agree; {spare} more may fail"
        )
        severity = Severity.OK if spare or len(at.members) < 4 else Severity.WARNING
        advice = f"bring back {', '.join(missing)}: no other may fail now" if severity is Severity.WARNING else ""
        yield Finding("quorum", severity, says, advice)
    yield from _heights(daemon, at)
    yield from _lateness(seen)


def _without_own_vote(at: ConsensusInfo, present: list[str], missing: list[str]) -> Finding:
    """The finding if this member does not vote, so that the others must reach the quorum without it."""
    spare = len(present) - 1 - at.quorum
    says = (
        f"{at.quorum} of {len(at.members)} members must agree, {len(present)} are connected, but this one cannot vote"
    )
    if spare < 0:
        advice = f"bring back {', '.join(missing)}, or see area 'waiting'" if missing else "see area 'waiting'"
        return Finding("quorum", Severity.PROBLEM, f"no block can be made: {says}", advice)
    if spare == 0:
        return Finding("quorum", Severity.WARNING, says, "see area 'waiting'; no other may fail now")
    return Finding("quorum", Severity.OK, f"{says}; {spare} more may fail")


def _stuck(seen: Snapshot, at: ConsensusInfo, present: list[str]) -> Finding:
    """The finding if enough members are connected, but they do not agree on a block."""
    silent = [org for org in present if org != seen.org and at.rounds.get(org) is None]
    behind = [org for org in present if org != seen.org and 0 <= at.rounds.get(org, at.round) < at.round]
    unprepared = [org for org in at.members if org not in at.prepared]
    parts = [f"the members are in round {at.round} for height {at.height} and have not agreed"]
    if at.proposed:
        found = "agrees with it" if at.executed else "has not found it valid yet"
        parts.append(f"{at.proposer} proposed a block, and this member {found}")
        parts.append(f"{len(at.prepared)} of {at.quorum} prepared, {len(at.committed)} of {at.quorum} committed")
        parts.append(f"no prepare from: {', '.join(unprepared)}")
    else:
        parts.append(f"{at.proposer} has not proposed in this round")
    if silent:
        parts.append(f"connected, but no message for this height from: {', '.join(silent)}")
    if behind:
        parts.append(f"in a lower round: {', '.join(behind)}")
    waited_for = unprepared if at.proposed and at.executed else []
    blamed = sorted({*silent, *waited_for, *(org for org in at.members if org not in present)} - {seen.org})
    advice = (
        f"ask the operators of {', '.join(blamed)} to run lepton doctor"
        if blamed
        else "wait: all members take part and should agree soon"
    )
    return Finding("quorum", Severity.PROBLEM, "; ".join(parts), advice)


def _heights(daemon: DaemonInfo, at: ConsensusInfo) -> Iterator[Finding]:
    """Members that are behind, or claim a height that the chain has not reached.

    Faulty members, fewer than a third, may claim any height. So the highest claims, as many as a quorum can do
    without, are ignored; the next one is a height that the chain has reached.
    """
    heights = {peer.org: peer.height for peer in daemon.peers if peer.connected and peer.height is not None}
    told = sorted(height for org, height in heights.items() if org in at.members)
    highest = max([daemon.height, *told[at.quorum - len(at.members) - 1 :][:1]])
    for org, height in sorted(heights.items()):
        if height > highest + BEHIND_BLOCKS:
            says = f"{org} claims to be at height {height:,}, but nobody else is above {highest:,}"
            yield Finding("quorum", Severity.NOTE, says, "wait; if it keeps claiming that, ask its operator")
    if highest > daemon.height + BEHIND_BLOCKS:
        says = f"this member is {highest - daemon.height:,} blocks behind and is fetching them"
        yield Finding("quorum", Severity.WARNING, says, "wait; if the number does not fall, see disk and links")
    late = {org: highest - height for org, height in heights.items() if height + BEHIND_BLOCKS < highest}
    for org, blocks in sorted(late.items()):
        says = f"{org} is {blocks:,} blocks behind and does not vote until it has them"
        yield Finding("quorum", Severity.NOTE, says, "wait; if the number does not fall, tell its operator")


def _lateness(seen: Snapshot) -> Iterator[Finding]:
    """Whether the last block is too old. Even an idle network makes a block at each heartbeat."""
    ledger, daemon = seen.ledger, seen.daemon
    if ledger is None or daemon is None or daemon.halted:
        return
    age_ms = seen.now_ms - ledger.head_time_ms
    if age_ms > LATE_HEARTBEATS * ledger.heartbeat_ms:
        says = (
            f"the last block is {age_ms / 60_000:,.0f} minutes old; one is due every {ledger.heartbeat_ms / 60_000:g}"
        )
        yield Finding(
            "quorum", Severity.PROBLEM, says, "see above who is missing; ask the other operators to run lepton doctor"
        )


def _listed(seen: Snapshot, missing: Iterable[str]) -> str:
    assert seen.daemon is not None, "asked only of a running daemon"
    peers = {peer.org: peer for peer in seen.daemon.peers}
    return ", ".join(
        f"{org} (heard {heard:,.0f} s ago)"
        if (heard := peers[org].heard_s if org in peers else None) is not None
        else org
        for org in missing
    )
