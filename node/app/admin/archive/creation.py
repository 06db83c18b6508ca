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
from node.app.admin.archive.soundness import OpenedKeys, Verdict, damage_in, defects_of, open_keys
from node.app.admin.integrity.stores import Damage
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.formats import require_supported_formats
from node.app.folder.settings import Folder, Settings, read_settings
from node.base.atomic_files import atomic_write
from node.base.machine import sync_file
from node.edge.rpc.actor import caller
from node.edge.storage import FileDamaged, SqliteReader
from node.edge.storage.files import sync_folder

PASSES_MAX: Final = 10
Progress = Callable[[int], None]
"""Receives the size of each piece of a file that was copied."""


def create_archive(
    root: Path, target: Path, passphrase: str, progress: Progress, *, target_if_damaged: Path | None = None
) -> Verdict:
    """Verify the member, and write its archive, which gets its name once it is complete.

    `passphrase` is that of the keys. Raises `ArchiveError`, `SettingsError`, `FileError`, `TrailUnwritable`, `OSError`.
    """
    settings = read_settings(root)
    folder = Folder(root.resolve())
    require_supported_formats(folder)
    require_new_target(root, target)
    damages = damage_in(folder, settings.org_id, _prove_passphrase(folder, passphrase), is_copy=False)
    if damages and target_if_damaged is not None:
        target = target_if_damaged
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

            summary = _write_member(folder, settings, damages, write)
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
    defects = defects_of(folder, damages)
    damaged = [defect.file for defect in defects] or None
    trail.record("backup-finished", actor=caller(), file=target.absolute(), height=summary.height, damaged=damaged)
    return Verdict(target, summary, defects)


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


def _prove_passphrase(folder: Folder, passphrase: str) -> OpenedKeys:
    """Raises unless a key opens, because a mistyped passphrase would make an archive that nobody can open."""
    keys = open_keys(folder.root, passphrase)
    if keys.held:
        return keys
    for error in keys.errors.values():
        if not isinstance(error, FileDamaged):
            raise error
    raise ArchiveError(
        f"no key in {folder.root} is intact, so the passphrase cannot be tested, and no backup was made: "
        "take keys/ from an earlier backup"
    )


def _write_member(
    folder: Folder, settings: Settings, damages: list[Damage], write: Callable[[Record], None]
) -> Summary:
    for defect in defects_of(folder, damages):
        write(defect)
    damaged = {damage.path for damage in damages}
    copier = Copier(folder.root, write, damaged)
    # This pass takes nearly all the time, so the databases are read after it.
    copier.copy_changes()
    time_ms, height = _catch_up(folder, copier, damaged)
    for ledger in sorted(folder.retired.glob(f"*/{LEDGER}")):
        with closing(SqliteReader(ledger, frozen=True)) as reader:
            _add_ledger(folder, copier, ledger, reader)
    for path, target in copier.links.items():
        if is_data_link(path):
            write(Link(bytes(path), os.fsencode(target)))
    outside = outside_of(folder, settings, copier.links)
    summary = Summary(settings.org, __version__, time_ms, height, printable(str(folder.root)), outside)
    write(summary)
    return summary


def _catch_up(folder: Folder, copier: Copier, damaged: set[Path]) -> tuple[int, int]:
    """Write the sound databases, with the files that belong to them. Returns their time and the ledger's height.

    A member writes a file, then the permit that names it, then the transaction. Reading in the opposite order means
    that the archive has everything that its ledger or journal refers to.
    """
    journal = journal_of(folder)
    for _ in range(PASSES_MAX):
        with ExitStack() as stack:
            time_ms = time.time_ns() // 1_000_000
            reader = None
            if folder.ledger.exists() and folder.ledger not in damaged:
                reader = stack.enter_context(closing(SqliteReader(folder.ledger, frozen=True)))
            journal_copy = None
            if folder.permits.exists() and folder.permits not in damaged:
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
