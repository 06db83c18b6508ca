"""Checks the journal of permits."""

from collections.abc import Iterator

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.app.consent.lifecycle.store import JournalFile
from node.app.folder.settings import Folder


def probe_journal(folder: Folder) -> str | None:
    """Why the journal cannot be read; None if it can, or if the folder has never had one."""
    try:
        # A new reader verifies the checksums of all entries.
        JournalFile(Folder(folder.root.absolute())).verify()
    except OSError as error:
        return str(error)
    return None


def damaged_journal(snapshot: Snapshot) -> Iterator[Finding]:
    """No data leaves a member without its journal."""
    if snapshot.journal_error is not None:
        advice = "stop the daemon, and follow docs/permits.md#if-the-journal-is-damaged-or-lost"
        yield Finding("permits", Severity.PROBLEM, snapshot.journal_error, advice)


def unconfirmed_permits(snapshot: Snapshot) -> Iterator[Finding]:
    """Other members may be waiting for them."""
    if snapshot.daemon is not None and snapshot.daemon.unconfirmed:
        message = f"permits that wait for confirmation: {snapshot.daemon.unconfirmed:,}"
        yield Finding("permits", Severity.WARNING, message, f"review them: {snapshot.lepton} permit list")
