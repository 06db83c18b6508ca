"""Adds a journal and an audit trail that have survived to a restored folder, since they know what happened later."""

import hashlib
import os
from pathlib import Path
from typing import Final

from node.app.admin.archive.copying import database_copy
from node.app.admin.archive.errors import ArchiveError
from node.app.consent.lifecycle.store import JournalError, JournalFile
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Folder
from node.edge.storage import PRIVATE_MODE, make_private_folder
from node.edge.storage.files import write_parts_atomically

_PART_BYTES: Final = 1 << 20


def require_survivors(old: Folder) -> None:
    """Raise `ArchiveError` if there is nothing to take from this folder."""
    if not old.permits.is_file() and not AuditTrail(old).files():
        raise ArchiveError(
            f"{old.root} has neither {old.permits.name} nor a trail in {old.audit.name}/: name the folder that has them"
        )


def take_survivors(old: Folder, new: Folder) -> tuple[str, ...]:
    """Copy what continues the restored files, and return its names. Raises `ArchiveError`, `OSError`."""
    taken = []
    if old.permits.is_file():
        _take_journal(old, new)
        _take_histories(old, new)
        taken.append(old.permits.name)
    if AuditTrail(old).files():
        _take_trail(old, new)
        taken.append(f"{old.audit.name}/")
    return tuple(taken)


def _take_journal(old: Folder, new: Folder) -> None:
    advice = "move it out of that folder, and restore again"
    survivor = JournalFile(Folder(old.root.absolute()))
    length, checksum = 0, b""
    if new.permits.exists():
        length, checksum = JournalFile(Folder(new.root.absolute())).head()
    try:
        survivor.head()
        is_continuation = length == 0 or survivor.checksum_at(length) == checksum
    except JournalError as error:
        cause = error.__cause__ or "it is empty"
        raise ArchiveError(f"{old.permits} is damaged or cannot be opened ({cause}): {advice}") from error
    if not is_continuation:
        raise ArchiveError(f"{old.permits} is older than the backup's journal, or another member's: {advice}")
    with database_copy(new.root, old.permits, survivor.copy_into) as copy:
        write_parts_atomically(new.permits, iter(lambda: copy.read(_PART_BYTES), b""), mode=PRIVATE_MODE)


def _take_histories(old: Folder, new: Folder) -> None:
    """The newer journal lets later studies answer again, so their cohorts must stay known."""
    for history in old.approvals.glob("*.history"):
        make_private_folder(new.approvals)
        write_parts_atomically(new.approvals / history.name, [history.read_bytes()], mode=PRIVATE_MODE)


def _take_trail(old: Folder, new: Folder) -> None:
    make_private_folder(new.audit)
    for survivor in AuditTrail(old).files():
        restored = new.audit / survivor.name
        if restored.exists():
            common_bytes = min(_complete_bytes(survivor), _complete_bytes(restored))
            if _digest(survivor, common_bytes) != _digest(restored, common_bytes):
                raise ArchiveError(
                    f"{survivor} differs from the backup's copy, so it was altered or is another member's: "
                    f"move {old.audit.name}/ out of that folder, and restore again"
                )
            if _complete_bytes(survivor) == common_bytes:
                continue
        with survivor.open("rb") as file:
            write_parts_atomically(restored, file, mode=PRIVATE_MODE)


def _complete_bytes(path: Path) -> int:
    """Without an unfinished last line, which the trail's next writer removes."""
    with path.open("rb") as file:
        return sum(len(line) for line in file if line.endswith(b"\n"))


def _digest(path: Path, size_bytes: int) -> bytes:
    hasher = hashlib.sha256()
    with path.open("rb") as file:
        for offset in range(0, size_bytes, _PART_BYTES):
            hasher.update(os.pread(file.fileno(), min(_PART_BYTES, size_bytes - offset), offset))
    return hasher.digest()
