"""Findings about stored data that come from no single file."""

from collections.abc import Iterator

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.app.admin.integrity.ledger import REPAIR_ADVICE
from node.base.messages import Message


def divergence(snapshot: Snapshot) -> Iterator[Finding]:
    """The daemon has computed another result than a quorum has certified."""
    if snapshot.daemon is not None and snapshot.daemon.diverged_at is not None:
        message = Message.of(
            "this member cannot reproduce block {height}, although a quorum has certified it: the state in "
            "its ledger.sqlite is wrong, and its peers are not at fault",
            height=snapshot.daemon.diverged_at,
        )
        yield Finding("ledger", Severity.PROBLEM, message, REPAIR_ADVICE)


def coverage(snapshot: Snapshot) -> Iterator[Finding]:
    """What the doctor has not verified itself."""
    if snapshot.unfinished:
        message = f"too large to verify completely in a few seconds: {', '.join(snapshot.unfinished)}"
        yield Finding("storage", Severity.NOTE, message, Message.of("to read everything: {lepton doctor} --full"))
    if snapshot.is_vault_locked and snapshot.daemon is None:
        message = "the vault's encrypted keys and lists were not verified, because that needs the data key"
        yield Finding("storage", Severity.NOTE, message, Message.of("to verify them: {lepton data verify}"))
