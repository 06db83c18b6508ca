"""Makes a backup, whether or not the daemon runs. It takes no lock that could delay a vote or an opt-out."""

import os
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path, PurePosixPath
from typing import Final

from node import __version__
from node.app.admin.archive.contents import JOURNAL, LEDGER, is_archived, is_data_link
from node.app.admin.archive.copying import Copier, database_copy
from node.app.admin.archive.errors import FULL, ArchiveError, require_space
from node.app.admin.archive.outside import outside_of, printable
from node.app.admin.archive.records import CONTENT_BYTES_MAX, Content, Link, Record, RecordWriter, Summary
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.formats import require_supported_formats
from node.app.folder.settings import Folder, Settings, read_settings
from node.base.atomic_files import atomic_write
from node.base.machine import sync_file
from node.edge.storage import KeyName, SqliteReader
from node.edge.storage.files import sync_folder
from node.edge.storage.keys import generations, read_key
from node.operator.actor import caller

PASSES_MAX: Final = 10
Progress = Callable[[int], None]
"""Receives the size of each piece of a file that was copied."""


def create_archive(root: Path, target: Path, passphrase: str, progress: Progress) -> Summary:
    """Write the archive under a temporary name, and rename it once it is complete. `passphrase` is that of the keys.

    Raises `ArchiveError`, `SettingsError`, `FileError`, `TrailUnwritable`, `OSError`.
    """
    folder = Folder(root)
    settings = read_settings(root)
    require_supported_formats(folder)
    require_new_target(root, target)
    # A mistyped passphrase would make an archive that nobody can open.
    read_key(root, KeyName.NODE, passphrase, max(generations(root, KeyName.NODE), default=1))
    trail = AuditTrail(folder)
    trail.require("backup-started", actor=caller(), file=target.absolute())
    try:
        with atomic_write(target) as file:
            writer = RecordWriter(file, passphrase)

            def write(record: Record) -> None:
                require_space(target.parent, CONTENT_BYTES_MAX)
                writer.write(record)
                if isinstance(record, Content):
                    progress(len(record.data))

            summary = _write_member(folder, settings, write)
            file.flush()
            sync_file(file.fileno())
            require_new_target(root, target)
    except OSError as error:
        if error.errno not in FULL:
            raise
        raise ArchiveError(
            f"cannot write {target} ({error.strerror}), so no backup was made: free some space, or choose another disk"
        ) from error
    sync_folder(target.parent)
    trail.record("backup-finished", actor=caller(), file=target.absolute(), height=summary.height)
    return summary


def require_new_target(root: Path, target: Path) -> None:
    """Raise `ArchiveError` unless an archive may be written there."""
    if target.is_dir():
        raise ArchiveError(f"{target} is a folder: name a file, such as {target / 'member.backup'}")
    if os.path.lexists(target):
        raise ArchiveError(f"{target} already exists, and is never overwritten: choose another name")
    if not target.parent.is_dir():
        raise ArchiveError(f"the folder {target.parent} does not exist: create it, or choose another")
    if not os.access(target.parent, os.W_OK | os.X_OK):
        raise ArchiveError(f"{caller().name} cannot write to {target.absolute().parent}: choose a folder that it owns")
    if is_archived(root, target):
        raise ArchiveError(f"{target} is inside the member's folder, and would be lost with it: choose another place")


def _write_member(folder: Folder, settings: Settings, write: Callable[[Record], None]) -> Summary:
    copier = Copier(folder.root, write)
    # This pass takes nearly all the time, so the databases are read after it.
    copier.copy_changes()
    time_ms, height = _catch_up(folder, copier)
    for ledger in sorted(folder.retired.glob(f"*/{LEDGER}")):
        with closing(SqliteReader(ledger, frozen=True)) as reader:
            _add_ledger(folder, copier, ledger, reader)
    for path, target in copier.links.items():
        if is_data_link(path):
            write(Link(bytes(path), os.fsencode(target)))
    outside = outside_of(folder, settings, copier.links)
    summary = Summary(settings.org, __version__, time_ms, height, printable(str(folder.root.resolve())), outside)
    write(summary)
    return summary


def _catch_up(folder: Folder, copier: Copier) -> tuple[int, int]:
    """Write the databases, with the files that belong to them. Returns their time and the ledger's height.

    A member writes a file, then the permit that names it, then the transaction. Reading in the opposite order means
    that the archive has everything that its ledger or journal refers to.
    """
    journal = journal_of(folder)
    for _ in range(PASSES_MAX):
        with ExitStack() as stack:
            time_ms = time.time_ns() // 1_000_000
            reader = None
            if folder.ledger.exists():
                reader = stack.enter_context(closing(SqliteReader(folder.ledger, frozen=True)))
            journal_copy = None
            # Verifies the journal, so that damage or a loss is noticed while earlier backups still exist.
            journal.head()
            if folder.permits.exists():
                journal_copy = stack.enter_context(database_copy(folder.root, folder.permits, journal.copy_into))
            if not copier.copy_changes():
                continue
            if journal_copy is not None:
                copier.add(PurePosixPath(JOURNAL), journal_copy)
            if reader is None:
                return time_ms, 0
            _add_ledger(folder, copier, folder.ledger, reader)
            return time_ms, reader.height()
    raise ArchiveError("the member's keys or data sets kept changing, so no backup was made: try again later")


def _add_ledger(folder: Folder, copier: Copier, ledger: Path, reader: SqliteReader) -> None:
    with database_copy(folder.root, ledger, reader.copy_into) as copy:
        copier.add(PurePosixPath(ledger.relative_to(folder.root)), copy)
