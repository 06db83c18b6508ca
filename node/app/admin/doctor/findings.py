"""Turns a snapshot into findings. This module examines the member itself: files, keys, disk, queues and versions."""

from collections.abc import Iterator

from node.app.admin.doctor.data import released_data
from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.network import clocks, links, ports, renewal_of
from node.app.admin.doctor.quorum import OUTSIDE, quorum
from node.app.admin.doctor.snapshot import Snapshot
from node.app.common.timestamps import DAY_MS
from node.app.common.units import counted
from node.ledger.protocol import LATEST
from node.programs.sandbox import ADVICE

FREE_BYTES_LOW = 2 << 30
FREE_BYTES_MIN = 200 << 20
FREE_DAYS_LOW = 30
WRITE_MS_SLOW = 50.0
"""Slower writes delay blocks noticeably, because a block needs three synced writes in a row."""
TLS_DAYS_LOW = 30
MEMORY_MB_MUCH = 1_000.0
_REVOKED_SAYS = {
    "organisation": "the organisation key: it can no longer sign a new card",
    "node": "the node key: this member neither votes nor submits transactions",
    "tls": "the TLS key: the other members refuse connections that use it",
    "data": "the data key: nobody encrypts data for it any more",
}


def examine(seen: Snapshot) -> list[Finding]:
    """All findings, grouped by area, the worst of each area first."""
    areas = (
        folder,
        daemon,
        keys,
        disk,
        ports,
        clocks,
        links,
        quorum,
        training,
        waiting,
        released_data,
        programs,
        protocol,
        versions,
    )
    return [finding for area in areas for finding in sorted(area(seen), key=lambda found: -found.severity)]


def folder(seen: Snapshot) -> Iterator[Finding]:
    """Files that are missing, damaged, or readable by other users."""
    found = False
    for name in seen.folder.missing:
        found = True
        advice = "restore it from a backup"
        if name == "genesis.json":
            advice = f"install the network's genesis: {seen.lepton} network install GENESIS"
        yield Finding("folder", Severity.PROBLEM, f"{name} is missing", advice)
    for name in seen.folder.exposed:
        found = True
        advice = f"chmod 600 {name}; if somebody may have read it, renew the key: {seen.lepton} keys rotate"
        yield Finding("folder", Severity.PROBLEM, f"other users of this machine can read {name}", advice)
    for sentence in seen.folder.damaged:
        found = True
        advice = f"restore it from a backup; the ledger can also be fetched from peers: {seen.lepton} chain repair"
        yield Finding("folder", Severity.PROBLEM, sentence, advice)
    if not seen.folder.vote_log and seen.ledger is not None:
        found = True
        yield Finding(
            "folder",
            Severity.WARNING,
            "the vote log is missing: this member does not vote until it cannot contradict earlier votes",
            "start the daemon and leave it connected to the others; it will vote again by itself",
        )
    if not found:
        yield Finding("folder", Severity.OK, "all files are there, and other users cannot read secret ones")


def daemon(seen: Snapshot) -> Iterator[Finding]:
    """Whether the daemon runs and answers."""
    if seen.daemon is not None:
        says = f"runs version {seen.daemon.version} with {seen.daemon.memory_mb:.0f} MB"
        if seen.daemon.memory_mb > MEMORY_MB_MUCH:
            advice = "restart it when the network is quiet, and report the memory use as a bug"
            yield Finding("daemon", Severity.WARNING, says, advice)
        else:
            yield Finding("daemon", Severity.OK, says)
        for part, error in seen.daemon.failures.items():
            advice = "report it as a bug, with the traceback from the log, and restart the daemon"
            yield Finding("daemon", Severity.PROBLEM, f"unexpected error in {part}: {error}", advice)
    elif seen.daemon_failure is not None:
        advice = (
            "wait some seconds if it was just started; else read the end of its log; if it is suspended (SIGSTOP), "
            "resume it; else restart it"
        )
        yield Finding("daemon", Severity.PROBLEM, f"it runs but does not answer: {seen.daemon_failure}", advice)
    else:
        yield Finding("daemon", Severity.PROBLEM, "it does not run", f"start it: {seen.lepton} run")


def keys(seen: Snapshot) -> Iterator[Finding]:
    """Compare the keys on the ledger with those in the folder and the daemon; check the terms of TLS certificates."""
    ledger, card = seen.ledger, seen.card
    if ledger is None or card is None:
        return
    if ledger.standing is None:
        advice = f"ask the members to admit it: {seen.lepton} network apply"
        yield Finding("keys", Severity.PROBLEM, f"{seen.org} is not on the ledger", advice)
        return
    for name in ledger.revoked:
        yield Finding(
            "keys",
            Severity.PROBLEM,
            f"the members have revoked {_REVOKED_SAYS[name]}",
            renewal_of(seen, ledger.revoked),
        )
    if ledger.contradiction is not None and seen.now_ms - ledger.contradiction[1] < DAY_MS:
        says = (
            "the ledger has proof that this member signed two contradicting messages for height "
            f"{ledger.contradiction[0]}: either a second daemon runs with a copy of its folder, or votes.log was "
            "restored from a backup"
        )
        advice = (
            "stop the second daemon for good; if there is none, and votes.log was not restored, the node key is "
            f"stolen: {seen.lepton} keys rotate node"
        )
        # If the member is not suspended, it was admitted again, so the cause has probably been removed.
        severity = Severity.PROBLEM if ledger.standing in OUTSIDE else Severity.WARNING
        yield Finding("keys", severity, says, advice)
    sequence = ledger.card_sequence or 0
    if card.sequence > sequence:
        yield Finding(
            "keys",
            Severity.WARNING,
            f"the folder's card has number {card.sequence}, the newest on the ledger {sequence}",
            f"renew again: {seen.lepton} keys rotate tls; or ask any member to publish it: lepton keys present FILE",
        )
    elif card.sequence < sequence:
        says = f"the folder's card has number {card.sequence}, but the newest on the ledger is {sequence}"
        if _holds_ledgers_keys(seen):
            # Another member published it.
            advice = "nothing to do: the daemon has the keys, and will write the card to the folder at its next start"
            yield Finding("keys", Severity.NOTE, says, advice)
        else:
            advice = "restore the newest keys and card from a backup: only those on the ledger are valid"
            yield Finding("keys", Severity.PROBLEM, says, advice)
    if seen.daemon is not None:
        take = f"put the key's file back into keys/, then: {seen.lepton} keys take"
        if ledger.node_key is not None and ledger.node_key not in seen.daemon.held.get("node", ()):
            says = (
                f"the daemon has not opened the node key that is in force ({ledger.node_key[:16]}), so it cannot vote"
            )
            yield Finding("keys", Severity.PROBLEM, says, take)
        if ledger.certificates and not set(ledger.certificates) & set(seen.daemon.held.get("tls", ())):
            says = "the daemon has none of the TLS certificates that the others accept from it"
            yield Finding("keys", Severity.PROBLEM, says, take)
    yield from _terms(seen)


def _holds_ledgers_keys(seen: Snapshot) -> bool:
    """Whether the daemon runs with the node key in force and the newest TLS certificate."""
    if seen.daemon is None or seen.ledger is None or seen.ledger.node_key is None:
        return False
    held = seen.daemon.held
    newest = seen.ledger.certificates[:1]
    return seen.ledger.node_key in held.get("node", ()) and bool(newest) and newest[0] in held.get("tls", ())


def _terms(seen: Snapshot) -> Iterator[Finding]:
    assert seen.ledger is not None, "asked only with a ledger"
    valid = []
    for org, until_ms in sorted(seen.ledger.tls_until_ms.items()):
        days = (until_ms - seen.now_ms) // DAY_MS
        own = org == seen.org
        whom = f"renew it: {seen.lepton}" if own else f"tell the operator of {org}: lepton"
        advice = f"{whom} keys rotate tls"
        if days < 0:
            says = (
                f"the term of {org}'s TLS certificate ended {counted(-days, 'day')} ago: until it is renewed, "
                "only its membership transactions are accepted"
            )
            yield Finding("keys", Severity.PROBLEM if own else Severity.WARNING, says, advice)
        elif days < TLS_DAYS_LOW:
            yield Finding("keys", Severity.WARNING, f"the term of {org}'s TLS certificate ends in {days} days", advice)
        else:
            valid.append((days, org))
    if valid:
        days, org = min(valid)
        says = f"{counted(len(valid), 'valid TLS certificate')}; the next term ends in {days} days ({org})"
        yield Finding("keys", Severity.OK, says)


def disk(seen: Snapshot) -> Iterator[Finding]:
    """Free space, how fast the database grows, and how long a synced write takes."""
    disk = seen.disk
    free = f"{disk.free_bytes / 2**30:.1f} GiB free"
    per_block = disk.database_bytes / disk.blocks if disk.blocks else 0.0
    days = disk.free_bytes / (per_block * disk.blocks_per_day) if per_block * disk.blocks_per_day else None
    grows = (
        f"; the database has {disk.database_bytes / 2**20:.1f} MiB, {per_block:,.0f} bytes per block"
        if per_block
        else ""
    )
    if disk.failure is not None:
        advice = "free some space or repair the disk, then start the daemon again. The chain and the votes are kept"
        yield Finding("disk", Severity.PROBLEM, f"writing fails ({disk.failure}); {free}", advice)
    elif disk.free_bytes < FREE_BYTES_MIN:
        yield Finding(
            "disk", Severity.PROBLEM, f"{free}{grows}", "free some space: the daemon stops if the disk is full"
        )
    elif disk.free_bytes < FREE_BYTES_LOW or (days is not None and days < FREE_DAYS_LOW):
        lasts = "" if days is None else f", enough for {days:,.0f} days"
        advice = f"free some space soon, or stop the daemon and prune: {seen.lepton} chain prune --keep 10000"
        yield Finding("disk", Severity.WARNING, f"{free}{lasts}{grows}", advice)
    else:
        yield Finding("disk", Severity.OK, f"{free}{grows}")
    if disk.write_ms is not None:
        says = f"a synced write of 4 KiB takes {disk.write_ms:.1f} ms"
        if disk.write_ms > WRITE_MS_SLOW:
            advice = "each block needs three such writes: use a faster disk, or find out what else writes to this one"
            yield Finding("disk", Severity.WARNING, says, advice)
        else:
            yield Finding("disk", Severity.OK, says)


def waiting(seen: Snapshot) -> Iterator[Finding]:
    """What keeps this member from voting, and what the network has yet to process."""
    ledger, daemon = seen.ledger, seen.daemon
    if daemon is not None:
        if daemon.silent_because is not None:
            until = "" if daemon.silent_until is None else f" until height {daemon.silent_until}"
            says = f"this member does not vote{until}: {daemon.silent_because}"
            yield Finding(
                "waiting",
                Severity.WARNING,
                says,
                f"leave it connected to the others; if the chain cannot go on without it: {seen.lepton} recover --help",
            )
        if daemon.unfit_because is not None:
            says = f"this member neither votes nor accepts blocks: {daemon.unfit_because}"
            yield Finding("waiting", Severity.PROBLEM, says, f"install that version, then: {seen.lepton} run")
        elif daemon.halted:
            says = f"halted at height {daemon.halt_at}, as the operator asked"
            yield Finding("waiting", Severity.WARNING, says, f"upgrade, then end the halt: {seen.lepton} halt-at --off")
        elif daemon.halt_at is not None:
            says = f"it will halt at height {daemon.halt_at}"
            yield Finding("waiting", Severity.NOTE, says, f"to cancel that: {seen.lepton} halt-at --off")
    if ledger is not None and ledger.queue:
        says = f"{counted(len(ledger.queue), 'accepted change')} of members not in force yet: {', '.join(ledger.queue)}"
        yield Finding("waiting", Severity.NOTE, says, "nothing to do: they come into force with the next blocks")
    if ledger is not None and ledger.motions:
        says = f"{counted(ledger.motions, 'open motion')}"
        yield Finding("waiting", Severity.NOTE, says, f"read them, and vote: {seen.lepton} network motions")
    if daemon is not None and daemon.pending:
        yield Finding("waiting", Severity.NOTE, f"{counted(daemon.pending, 'transaction')} in the queue", "see quorum")


def training(seen: Snapshot) -> Iterator[Finding]:
    """Running jobs in which this member cannot train."""
    for job, reason in {} if seen.daemon is None else seen.daemon.failing_jobs.items():
        advice = f"fix the cause, and it rejoins within a minute; or leave the job: {seen.lepton} job leave {job[:16]}"
        yield Finding("training", Severity.PROBLEM, f"this member cannot train in job {job[:16]}: {reason}", advice)


def programs(seen: Snapshot) -> Iterator[Finding]:
    """Whether this machine can put walls around other people's programs."""
    if seen.unconfined_because is None:
        yield Finding("programs", Severity.OK, "programs of other members would run confined, by bubblewrap")
    elif seen.allows_unconfined:
        says = f"other members' programs run without a sandbox and can read your keys: {seen.unconfined_because}"
        advice = "install bubblewrap, or remove `unconfined = true` from node.toml"
        yield Finding("programs", Severity.WARNING, says, advice)
    else:
        says = f"programs of other members can't be confined here: {seen.unconfined_because}"
        yield Finding("programs", Severity.NOTE, says, f"to train jobs that bring one, {ADVICE}")


def protocol(seen: Snapshot) -> Iterator[Finding]:
    """Whether an upgrade of the ledger's protocol version is pending."""
    if seen.ledger is None:
        return
    current, votes = seen.ledger.protocol, seen.ledger.upgrade_votes
    says = f"the network uses protocol version {current}"
    install = "install a newer Lepton and restart the daemon"
    if current > LATEST:
        yield Finding("protocol", Severity.PROBLEM, f"{says}; this Lepton supports up to {LATEST}", install)
    elif current < LATEST:
        voters = votes.get(LATEST, ())
        says += f"; an upgrade to version {LATEST} is pending (votes: {', '.join(voters) or 'none'})"
        if seen.org in voters:
            advice = "ask the other members to run: lepton network upgrade"
        else:
            advice = f"vote for it: {seen.lepton} network upgrade"
        yield Finding("protocol", Severity.WARNING, says, advice)
    else:
        yield Finding("protocol", Severity.OK, says)
    for version, voters in sorted(votes.items()):
        if version > max(current, LATEST):
            says = f"{', '.join(voters)} voted for protocol version {version}, which this Lepton does not support"
            yield Finding("protocol", Severity.WARNING, says, f"before the motion passes, {install}")


def versions(seen: Snapshot) -> Iterator[Finding]:
    """The versions of Lepton that this member and its peers run, and whether a new version of CEL is needed soon."""
    for height, version in () if seen.ledger is None else seen.ledger.cel_coming:
        says = f"from height {height} on, contracts are evaluated with CEL {version}, which is not installed here"
        advice = f"at that height stop the daemon, install cel-expr-python {version}, and start it: {seen.lepton} run"
        yield Finding("versions", Severity.WARNING, says, advice)
    if seen.daemon is None:
        return
    others = {peer.org: peer.software for peer in seen.daemon.peers if peer.software is not None}
    different = {org: software for org, software in others.items() if software != seen.daemon.version}
    if different:
        listed = ", ".join(f"{org} {software}" for org, software in sorted(different.items()))
        says = f"this member runs {seen.daemon.version}; others: {listed}"
        yield Finding("versions", Severity.NOTE, says, "agree with the other operators on an upgrade")
    elif others:
        yield Finding("versions", Severity.OK, f"{len(others)} peers also run {seen.daemon.version}")
