"""Findings about consensus: whether blocks can be committed, and which members are missing or behind."""

from collections.abc import Iterable, Iterator

from node.app.admin.daemon_status import ConsensusInfo, DaemonInfo
from node.app.admin.doctor.clocks import OWN_CLOCK_ADVICE, own_clock_behind_ms, rejects_proposals
from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.app.text.fault_tolerance import FAULT_TOLERANT_MEMBERS_MIN, FOURTH_MEMBER, no_tolerance
from node.app.text.units import counted
from node.base.messages import Message

ROUNDS_USUAL = 1
"""One extra round is normal when its proposer is offline; more indicate a fault."""
LATE_HEARTBEATS = 2
BEHIND_BLOCKS = 5
"""A peer's reported height may lag by this many blocks, because blocks are committed while the report is in transit."""
OUTSIDE = {None: "not admitted yet", "suspended": "suspended", "removed": "no longer a member"}
"""Descriptions of the statuses in which an organisation may not connect."""


def quorum(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether enough members are connected, vote, and have caught up."""
    daemon = snapshot.daemon
    if daemon is None or daemon.agreement is None or daemon.admission or daemon.download:
        return
    consensus = daemon.agreement
    connected = {peer.org for peer in daemon.peers if peer.connected} | {snapshot.org}
    present = [org for org in consensus.members if org in connected]
    missing = [org for org in consensus.members if org not in connected]
    if snapshot.ledger is not None and snapshot.ledger.standing in OUTSIDE and not connected - {snapshot.org}:
        # The members refuse its connections, so their state is unknown.
        status = OUTSIDE[snapshot.ledger.standing]
        message = f"this organisation is {status}, so it cannot see whether the network is committing blocks"
        advice = Message.of("to apply, ask a member for an invite, and run: {lepton network join} INVITE")
        yield Finding("quorum", Severity.PROBLEM, message, advice)
        return
    if len(present) < consensus.quorum:
        shortfall = consensus.quorum - len(present)
        message = (
            f"no quorum: {len(present)} of {len(consensus.members)} members connected, {consensus.quorum} required; "
            f"missing: {_format_missing(snapshot, missing)}"
        )
        advice = f"reconnect at least {shortfall} of: {', '.join(missing)}. "
        online = [peer for peer in daemon.peers if peer.org in missing and peer.linked_with]
        if len(online) >= shortfall:
            advice += "See area 'links'"
        else:
            advice += Message.of("If they and their backups are lost for good: {lepton network refound} --help")
        yield Finding("quorum", Severity.PROBLEM, message, advice)
    elif daemon.silent_because is not None and snapshot.org in present:
        yield _without_own_vote(consensus, present, missing)
    elif _is_stalled(consensus, snapshot.org):
        yield _stalled(snapshot, consensus, present)
    else:
        spare = len(present) - consensus.quorum
        message = (
            f"{len(present)} of {len(consensus.members)} members connected, {consensus.quorum} required; "
            f"can tolerate {counted(spare, 'more failure')}"
        )
        severity = Severity.OK if spare or len(consensus.members) < FAULT_TOLERANT_MEMBERS_MIN else Severity.WARNING
        advice = ""
        if severity is Severity.WARNING:
            advice = f"reconnect {', '.join(missing)}: one more failure would stop the network"
        yield Finding("quorum", severity, message, advice)
    if len(consensus.members) < FAULT_TOLERANT_MEMBERS_MIN:
        advice = f"keep a current backup, and {FOURTH_MEMBER}"
        yield Finding("quorum", Severity.WARNING, no_tolerance(len(consensus.members)), advice)
    yield from _heights(daemon, consensus)
    yield from _block_age(snapshot)


def _without_own_vote(consensus: ConsensusInfo, present: list[str], missing: list[str]) -> Finding:
    """The finding if this member does not vote, so that the others must reach the quorum without it."""
    spare = len(present) - 1 - consensus.quorum
    message = (
        f"{len(present)} of {len(consensus.members)} members connected, {consensus.quorum} required, "
        "but this member cannot vote"
    )
    if spare < 0:
        advice = f"reconnect {', '.join(missing)}, or see area 'waiting'" if missing else "see area 'waiting'"
        return Finding("quorum", Severity.PROBLEM, f"no quorum: {message}", advice)
    if spare == 0:
        return Finding(
            "quorum", Severity.WARNING, message, "see area 'waiting'; one more failure would stop the network"
        )
    return Finding("quorum", Severity.OK, f"{message}; can tolerate {counted(spare, 'more failure')}")


def _is_stalled(consensus: ConsensusInfo, org: str) -> bool:
    """Whether a block is overdue. Rounds after the first timeout advance only while a quorum takes part."""
    lacks_voters = consensus.round > 0 and len({org, *consensus.rounds}) < consensus.quorum
    return consensus.wanted and (consensus.round > ROUNDS_USUAL or lacks_voters)


def _stalled(snapshot: Snapshot, consensus: ConsensusInfo, present: list[str]) -> Finding:
    """The finding if enough members are connected, but they do not agree on a block."""
    silent = [org for org in present if org != snapshot.org and consensus.rounds.get(org) is None]
    behind = [
        org
        for org in present
        if org != snapshot.org and 0 <= consensus.rounds.get(org, consensus.round) < consensus.round
    ]
    is_prepared = len(consensus.prepared) >= consensus.quorum
    step, voters = ("commit", consensus.committed) if is_prepared else ("prepare", consensus.prepared)
    awaited = [org for org in consensus.members if org not in voters]
    parts = [f"consensus is stalled in round {consensus.round} of height {consensus.height}"]
    if consensus.proposed:
        verdict = "has validated it" if consensus.executed else "has not validated it yet"
        parts.append(f"{consensus.proposer} proposed a block, and this member {verdict}")
        parts.append(
            f"{len(consensus.prepared)} of {consensus.quorum} prepared, "
            f"{len(consensus.committed)} of {consensus.quorum} committed"
        )
        parts.append(f"no {step} from: {', '.join(awaited)}")
    else:
        parts.append(f"{consensus.proposer} has not proposed in this round")
    if silent:
        parts.append(f"connected, but no message for this height from: {', '.join(silent)}")
    if behind:
        parts.append(f"in a lower round: {', '.join(behind)}")
    waited_for = awaited if consensus.proposed and consensus.executed else []
    suspects = sorted(
        {*silent, *waited_for, *(org for org in consensus.members if org not in present)} - {snapshot.org}
    )
    advice = (
        Message.of("ask the operators of {suspects} to run {lepton doctor elsewhere}", suspects=", ".join(suspects))
        if suspects
        else "wait: all members are participating and should agree soon"
    )
    return Finding(
        "quorum", Severity.PROBLEM, "; ".join(parts), OWN_CLOCK_ADVICE if rejects_proposals(snapshot) else advice
    )


def _heights(daemon: DaemonInfo, consensus: ConsensusInfo) -> Iterator[Finding]:
    """Members that are behind, or claim a height that the chain has not reached.

    Byzantine members (fewer than a third) may claim any height, so the highest `members - quorum` claims are ignored.
    The next highest is a height that the chain has reached.
    """
    heights = {peer.org: peer.height for peer in daemon.peers if peer.connected and peer.height is not None}
    claims = sorted(height for org, height in heights.items() if org in consensus.members)
    highest = max([daemon.height, *claims[consensus.quorum - len(consensus.members) - 1 :][:1]])
    for org, height in sorted(heights.items()):
        if height > highest + BEHIND_BLOCKS:
            message = f"{org} claims to be at height {height:,}, but no other member is above {highest:,}"
            yield Finding("quorum", Severity.NOTE, message, "wait; if this persists, contact its operator")
    if highest > daemon.height + BEHIND_BLOCKS:
        message = f"this member is {highest - daemon.height:,} blocks behind and is catching up"
        yield Finding("quorum", Severity.WARNING, message, "wait; if the gap does not shrink, see disk and links")
    late = {org: highest - height for org, height in heights.items() if height + BEHIND_BLOCKS < highest}
    for org, blocks in sorted(late.items()):
        message = f"{org} is {blocks:,} blocks behind and cannot vote until it has caught up"
        yield Finding("quorum", Severity.NOTE, message, "wait; if the gap does not shrink, contact its operator")


def _block_age(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether the last block is too old. Even an idle network commits a block at each heartbeat."""
    ledger, daemon = snapshot.ledger, snapshot.daemon
    if ledger is None or daemon is None or daemon.halted:
        return
    age_ms = snapshot.now_ms + own_clock_behind_ms(snapshot) - ledger.head_time_ms
    if age_ms > LATE_HEARTBEATS * ledger.heartbeat_ms:
        message = (
            f"the last block is {age_ms / 60_000:,.0f} min old; "
            f"one is expected every {ledger.heartbeat_ms / 60_000:g} min"
        )
        yield Finding(
            "quorum",
            Severity.PROBLEM,
            message,
            Message.of("check above for missing members; ask the other operators to run {lepton doctor elsewhere}"),
        )


def _format_missing(snapshot: Snapshot, missing: Iterable[str]) -> str:
    assert snapshot.daemon is not None, "the caller checks that the daemon is running"
    peers = {peer.org: peer for peer in snapshot.daemon.peers}
    return ", ".join(
        f"{org} (last seen {last_seen_s:,.0f} s ago)"
        if (last_seen_s := peers[org].heard_s if org in peers else None) is not None
        else org
        for org in missing
    )
