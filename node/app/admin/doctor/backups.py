"""Whether the last sound backup is recent, and has the current keys."""

from collections.abc import Iterator
from contextlib import suppress

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import BackupInfo, Snapshot
from node.app.folder.backups import read_last_backup
from node.app.folder.settings import FOLDER_TAG, Folder, Settings
from node.app.text.timestamps import DAY_MS
from node.app.text.units import counted
from node.base.messages import Message


def read_backups(folder: Folder, settings: Settings) -> BackupInfo:
    """Blocks."""
    since_ms = None
    with suppress(OSError):
        # The tag is written when the member first uses this format. A lower format may record no backups.
        if folder.format.read_bytes() == FOLDER_TAG:
            since_ms = folder.format.stat().st_mtime_ns // 1_000_000
    last_ms, unsaved_keys = read_last_backup(folder)
    return BackupInfo(settings.backups.warn_days, last_ms, since_ms, unsaved_keys)


def backup_age(snapshot: Snapshot) -> Iterator[Finding]:
    """Warns after `warn_days` without a sound backup, and at once after a key rotation."""
    backups = snapshot.backups
    if not backups.warn_days:
        return
    limit_ms = backups.warn_days * DAY_MS
    advice = Message.of("run: {lepton backup} FILE, and check the timer: see docs/operations.md#schedule-backups")
    if backups.last_ms is None:
        if backups.since_ms is not None and snapshot.now_ms - backups.since_ms > limit_ms:
            yield Finding("backups", Severity.WARNING, Message.of("no sound backup is recorded"), advice)
        return
    age_ms = snapshot.now_ms - backups.last_ms
    if backups.unsaved_keys:
        message = Message.of(
            "the last sound backup lacks some of this member's keys: {keys}", keys=", ".join(backups.unsaved_keys)
        )
        yield Finding("backups", Severity.WARNING, message, Message.of("run: {lepton backup} FILE"))
    elif age_ms > limit_ms:
        message = Message.of("the last sound backup is more than {days} old", days=counted(backups.warn_days, "day"))
        yield Finding("backups", Severity.WARNING, message, advice)
    elif age_ms < -DAY_MS:
        yield Finding(
            "backups", Severity.WARNING, Message.of("the last backup has a future date, so its age is unknown"), advice
        )
    else:
        yield Finding("backups", Severity.OK, f"the last sound backup is {max(age_ms, 0) / DAY_MS:.1f} days old")
