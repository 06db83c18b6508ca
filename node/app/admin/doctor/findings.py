"""Turns a snapshot into findings. The checks here cover the member itself: files, keys, disk and queues."""

from collections.abc import Iterator

from rich import filesize

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.network import rotation_advice
from node.app.admin.doctor.quorum import OUTSIDE
from node.app.admin.doctor.snapshot import Snapshot
from node.app.text.timestamps import DAY_MS
from node.app.text.units import counted
from node.base.messages import Message
from node.edge.rpc.types import PROGRESS_AREA

FREE_BYTES_LOW = 2 << 30
FREE_BYTES_MIN = 200 << 20
FREE_DAYS_LOW = 30
FORECAST_BLOCKS_MIN = 1_000
"""A shorter chain says nothing about growth: its database is mostly overhead, and its blocks may be one burst."""
WRITE_MS_SLOW = 50.0
"""Slower writes delay blocks noticeably, because a block needs three synced writes in a row."""
TLS_DAYS_LOW = 30
MEMORY_MB_HIGH = 1_000.0
LOST_KEYS = "docs/operations.md#replace-a-member-that-lost-its-keys"
_REVOCATION_EFFECTS = {
    "organisation": "the organisation key: it can no longer sign a new card",
    "node": "the node key: this member cannot vote or submit transactions",
    "tls": "the TLS key: the other members refuse connections that use it",
    "data": "the data key: data is no longer encrypted to it",
}


def folder(snapshot: Snapshot) -> Iterator[Finding]:
    """Files that are missing, damaged, from a newer release, or readable by other users."""
    has_findings = bool(snapshot.damage)
    for name in snapshot.folder.missing:
        has_findings = True
        advice = "restore it from a backup"
        if name == "genesis.json":
            advice = Message.of(
                "join a network: {lepton network join} INVITE; or install its genesis file: "
                "{lepton network install} GENESIS"
            )
        yield Finding("folder", Severity.PROBLEM, Message.of("{name} is missing", name=name), advice)
    for name in snapshot.folder.exposed:
        has_findings = True
        advice = Message.of(
            "chmod 600 {name}; if it may have been read, rotate the key: {lepton keys rotate} KEY --now", name=name
        )
        yield Finding(
            "folder", Severity.PROBLEM, Message.of("other users of this machine can read {name}", name=name), advice
        )
    for error in snapshot.folder.newer:
        has_findings = True
        advice = Message.of(
            "install a newer Lepton, then: {lepton run}. If none has used this folder, see "
            "docs/self-check.md#if-a-format-number-is-damaged"
        )
        yield Finding("folder", Severity.PROBLEM, error, advice)
    for error in snapshot.folder.damaged:
        has_findings = True
        advice = Message.of(
            "restore it from a backup; the ledger can also be fetched from peers: {lepton chain repair}"
        )
        yield Finding("folder", Severity.PROBLEM, error, advice)
    if not snapshot.folder.vote_log and snapshot.ledger is not None:
        has_findings = True
        yield Finding(
            "folder",
            Severity.WARNING,
            Message.of(
                "the vote log is missing (votes.log): after a start without it, this member abstains until there "
                "is no risk of contradicting its earlier votes"
            ),
            Message.of(
                "start the daemon, or restart it if it is voting, and keep it connected to its peers; it resumes "
                "voting automatically. For a network of three or fewer, see: {lepton recover} --help"
            ),
        )
    if not has_findings:
        yield Finding("folder", Severity.OK, "all files are present, and secret files are private")


def daemon(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether the daemon is running and responding."""
    if snapshot.daemon is not None:
        message = Message.of(
            "running version {version}, using {memory_mb:.0f} MB of memory",
            version=snapshot.daemon.version,
            memory_mb=snapshot.daemon.memory_mb,
        )
        # A job needs several times the size of its model.
        if snapshot.daemon.memory_mb > MEMORY_MB_HIGH and not snapshot.daemon.is_training:
            advice = "restart it when the network is idle, and report the memory use as a bug"
            yield Finding("daemon", Severity.WARNING, message, advice)
        else:
            yield Finding("daemon", Severity.OK, message)
        for component, error in snapshot.daemon.failures.items():
            # The damaged file has its own finding. A long error is cut, so only the first sentence is compared.
            if any(damage.says.partition(". ")[0] in error for damage in snapshot.damage):
                continue
            advice = "report it as a bug, with the traceback from the log, and restart the daemon"
            if snapshot.damage:
                advice = "first repair the damaged files, which may have caused it; then restart the daemon"
            yield Finding(
                "daemon",
                Severity.PROBLEM,
                Message.of("unexpected error in {component}: {error}", component=component, error=error),
                advice,
            )
    elif snapshot.daemon_failure is not None:
        advice = (
            "if it was just started, wait a few seconds; otherwise check its log, then resume it if it is suspended "
            "(SIGSTOP), or restart it"
        )
        yield Finding("daemon", Severity.PROBLEM, f"running but not responding: {snapshot.daemon_failure}", advice)
    else:
        advice = Message.of("start it: {lepton run}")
        if snapshot.folder.is_retired:
            advice = Message.of("this member has retired its chain, so first finish: {lepton network refound} FILE")
        yield Finding("daemon", Severity.PROBLEM, "not running", advice)


def progress(snapshot: Snapshot) -> Iterator[Finding]:
    """The parts of the daemon that have stalled. Only the daemon itself can see that."""
    for finding in () if snapshot.daemon is None else snapshot.daemon.findings:
        if finding["area"] == PROGRESS_AREA:
            yield Finding(PROGRESS_AREA, Severity.PROBLEM, finding["says"], finding["advice"])


def keys(snapshot: Snapshot) -> Iterator[Finding]:
    """Compare the keys on the ledger with those in the folder and the daemon; check TLS certificate expiry."""
    ledger, card = snapshot.ledger, snapshot.card
    if ledger is None or card is None:
        return
    if snapshot.daemon is not None and (snapshot.daemon.admission or snapshot.daemon.download):
        return  # The ledger is out of date, and the area `admission` says why.
    if ledger.standing is None:
        advice = Message.of("start the daemon, which waits for the members' votes: {lepton run}")
        yield Finding("keys", Severity.PROBLEM, Message.of("{org} is not on the ledger", org=snapshot.org), advice)
        return
    for name in ledger.revoked:
        yield Finding(
            "keys",
            Severity.PROBLEM,
            Message.of("the members have revoked {effect}", effect=_REVOCATION_EFFECTS[name]),
            rotation_advice(ledger.revoked),
        )
    if ledger.contradiction is not None and snapshot.now_ms - ledger.contradiction[1] < DAY_MS:
        message = Message.of(
            "the ledger has proof that this member signed two conflicting messages for height {height}: "
            "either a second daemon is running on a copy of its folder, or votes.log was restored from a "
            "backup",
            height=ledger.contradiction[0],
        )
        advice = Message.of(
            "shut down the second daemon permanently; if there is none and votes.log was not restored, the node "
            "key is compromised: {lepton keys rotate} node --now"
        )
        # If the member is not suspended, it was admitted again, so the cause has probably been removed.
        severity = Severity.PROBLEM if ledger.standing in OUTSIDE else Severity.WARNING
        yield Finding("keys", severity, message, advice)
    if ledger.stored_keys:
        message = Message.of("new keys are stored, but not active: {keys}", keys=", ".join(ledger.stored_keys))
        yield Finding("keys", Severity.WARNING, message, Message.of("back up the folder, then: {lepton keys activate}"))
    sequence = ledger.card_sequence or 0
    if card.sequence > sequence:
        yield Finding(
            "keys",
            Severity.WARNING,
            Message.of(
                "the folder's card has sequence number {number}, but the newest on the ledger is {sequence}",
                number=card.sequence,
                sequence=sequence,
            ),
            Message.of(
                "after {lepton keys reset}, wait for the members' vote, and for this member to catch up; otherwise "
                "send this folder's card.json to any member, who runs: {lepton keys present elsewhere} FILE"
            ),
        )
    elif card.sequence < sequence:
        message = Message.of(
            "the folder's card has sequence number {number}, but the newest on the ledger is {sequence}",
            number=card.sequence,
            sequence=sequence,
        )
        if _has_current_keys(snapshot):
            # Another member published it, or the folder is a backup from before `lepton keys activate`.
            advice = "nothing to do: the folder has the keys, and the daemon will write the card at its next start"
            yield Finding("keys", Severity.NOTE, message, advice)
        else:
            advice = "restore the newest keys and card from a backup: only those on the ledger are valid"
            advice += f". If no backup has them, see {LOST_KEYS}"
            yield Finding("keys", Severity.PROBLEM, message, advice)
    if snapshot.daemon is not None:
        reload_advice = Message.of(
            "restore the key file to keys/, then: {lepton keys take}. If it is lost, see {lost_keys}",
            lost_keys=LOST_KEYS,
        )
        if ledger.node_key is not None and ledger.node_key not in snapshot.daemon.held.get("node", ()):
            message = Message.of(
                "the daemon has not loaded the active node key ({key}), so it cannot vote", key=ledger.node_key[:16]
            )
            yield Finding("keys", Severity.PROBLEM, message, reload_advice)
        if ledger.certificates and not set(ledger.certificates) & set(snapshot.daemon.held.get("tls", ())):
            message = Message.of("the daemon has none of the TLS certificates that its peers accept")
            yield Finding("keys", Severity.PROBLEM, message, reload_advice)
    yield from _certificate_expiry(snapshot)


def _has_current_keys(snapshot: Snapshot) -> bool:
    """Whether the daemon has loaded the active node key and the newest TLS certificate, or will at its start."""
    if snapshot.daemon is None:
        return snapshot.ledger is not None and snapshot.ledger.folder_has_keys
    if snapshot.ledger is None or snapshot.ledger.node_key is None:
        return False
    held = snapshot.daemon.held
    newest = snapshot.ledger.certificates[:1]
    return snapshot.ledger.node_key in held.get("node", ()) and bool(newest) and newest[0] in held.get("tls", ())


def _certificate_expiry(snapshot: Snapshot) -> Iterator[Finding]:
    assert snapshot.ledger is not None, "the caller checks that there is a ledger"
    valid = []
    for org, until_ms in sorted(snapshot.ledger.tls_until_ms.items()):
        days = (until_ms - snapshot.now_ms) // DAY_MS
        own = org == snapshot.org
        advice = Message.of("renew it: {lepton keys rotate} tls")
        if not own:
            advice = Message.of("ask the operator of {org} to run: {lepton keys rotate elsewhere} tls", org=org)
        if days < 0:
            message = (
                f"{org}'s TLS certificate expired {counted(-days, 'day')} ago: until it is renewed, "
                "only its membership transactions are accepted"
            )
            yield Finding("keys", Severity.PROBLEM if own else Severity.WARNING, message, advice)
        elif days < TLS_DAYS_LOW:
            message = f"{org}'s TLS certificate expires in {counted(days, 'day')}"
            yield Finding("keys", Severity.WARNING, message, advice)
        else:
            valid.append((days, org))
    if valid:
        days, org = min(valid)
        message = f"{counted(len(valid), 'valid TLS certificate')}; the first expires in {counted(days, 'day')} ({org})"
        yield Finding("keys", Severity.OK, message)


def disk(snapshot: Snapshot) -> Iterator[Finding]:
    """Free space, database growth and fsync latency."""
    disk = snapshot.disk
    free = Message.of("{size} free", size=filesize.decimal(disk.free_bytes))
    per_block = disk.database_bytes / disk.blocks if disk.blocks else 0.0
    per_day = per_block * disk.blocks_per_day if disk.blocks >= FORECAST_BLOCKS_MIN else 0.0
    days = disk.free_bytes / per_day if per_day else None
    growth = (
        Message.of(
            "; the database uses {size}, {per_block:,.0f} bytes per block",
            size=filesize.decimal(disk.database_bytes),
            per_block=per_block,
        )
        if per_block
        else ""
    )
    if disk.failure is not None:
        advice = "free some space or repair the disk, then start the daemon again. No blocks or votes are lost"
        yield Finding(
            "disk",
            Severity.PROBLEM,
            Message.of("cannot write to the disk ({failure}); {free}", failure=disk.failure, free=free),
            advice,
        )
    elif disk.free_bytes < FREE_BYTES_MIN:
        yield Finding("disk", Severity.PROBLEM, free + growth, "free some space: the daemon stops if the disk is full")
    elif disk.free_bytes < FREE_BYTES_LOW or (days is not None and days < FREE_DAYS_LOW):
        time_left = "" if days is None else Message.of(", enough for {days}", days=counted(round(days), "day"))
        advice = Message.of("free some space soon, or stop the daemon and prune: {lepton chain prune} --keep 10000")
        yield Finding("disk", Severity.WARNING, free + time_left + growth, advice)
    else:
        yield Finding("disk", Severity.OK, free + growth)
    if disk.write_ms is not None:
        message = f"a synced write of 4 KiB takes {disk.write_ms:.1f} ms"
        if disk.write_ms > WRITE_MS_SLOW:
            advice = "each block needs three such writes: use a faster disk, or find out what else is writing to it"
            yield Finding("disk", Severity.WARNING, message, advice)
        else:
            yield Finding("disk", Severity.OK, message)


def waiting(snapshot: Snapshot) -> Iterator[Finding]:
    """Why this member is not voting, and what is pending on the network."""
    ledger, daemon = snapshot.ledger, snapshot.daemon
    if daemon is not None:
        if daemon.silent_because is not None:
            until = "" if daemon.silent_until is None else f" until height {daemon.silent_until}"
            message = f"this member is not voting{until}: " + daemon.silent_because
            yield Finding(
                "waiting",
                Severity.WARNING,
                message,
                Message.of(
                    "keep it connected to its peers; if the chain cannot progress without it: {lepton recover} --help"
                ),
            )
        if daemon.unfit_because is not None:
            message = "this member cannot vote or accept blocks: " + daemon.unfit_because
            if daemon.diverged_at is None:
                yield Finding(
                    "waiting", Severity.PROBLEM, message, Message.of("install that version, then: {lepton run}")
                )
        elif daemon.halted:
            message = f"halted at height {daemon.halt_at}, at the operator's request"
            yield Finding(
                "waiting", Severity.WARNING, message, Message.of("upgrade, then resume: {lepton halt-at} --off")
            )
        elif daemon.halt_at is not None:
            message = f"scheduled to halt at height {daemon.halt_at}"
            yield Finding("waiting", Severity.NOTE, message, Message.of("to cancel: {lepton halt-at} --off"))
    if ledger is not None and ledger.queue:
        message = (
            f"{counted(len(ledger.queue), 'accepted membership change')} not yet in effect: {', '.join(ledger.queue)}"
        )
        yield Finding("waiting", Severity.NOTE, message, "nothing to do: they take effect within the next few blocks")
    if ledger is not None and ledger.motions:
        message = f"{counted(ledger.motions, 'open motion')}"
        yield Finding("waiting", Severity.NOTE, message, Message.of("review and vote: {lepton network motions}"))
    if daemon is not None and daemon.pending:
        yield Finding("waiting", Severity.NOTE, f"{counted(daemon.pending, 'transaction')} in the queue", "see quorum")


def training(snapshot: Snapshot) -> Iterator[Finding]:
    """Running jobs in which this member cannot train."""
    for job, reason in {} if snapshot.daemon is None else snapshot.daemon.failing_jobs.items():
        advice = Message.of(
            "fix the cause so that it can rejoin, or leave the job: {lepton job leave} {job}", job=job[:16]
        )
        yield Finding("training", Severity.PROBLEM, f"this member cannot train in job {job[:16]}: " + reason, advice)
