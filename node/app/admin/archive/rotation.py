"""Adds an archive to a folder of dated ones, and deletes the oldest.

An archive's name says whether the member was damaged. Only a new sound archive that was read back replaces a sound one.
"""

import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from node.app.admin.archive.creation import Progress, create_archive, require_new_target
from node.app.admin.archive.errors import ArchiveError
from node.app.admin.archive.reading import open_archive
from node.app.admin.archive.soundness import Verdict
from node.app.folder.settings import Folder, read_settings
from node.base.locks import take_lock
from node.edge.storage import FileError, read_genesis

_SOUND: Final = ".backup"
_DAMAGED: Final = ".damaged.backup"
_STAMP: Final = "%Y%m%dT%H%M%SZ"
_LOCK: Final = ".lepton-backup.lock"


def rotate_archives(
    root: Path, directory: Path, keep: int, passphrase: str, progress: Progress
) -> tuple[Verdict, list[Path]]:
    """Make a backup, and keep `keep` of its kind. Also returns the deleted files. Raises as `create_archive`."""
    prefix = _prefix(root)
    name = prefix + time.strftime(_STAMP, time.gmtime())
    target = directory / f"{name}{_SOUND}"
    require_new_target(root, target)
    with _locked(directory):
        verdict = create_archive(root, target, passphrase, progress, target_if_damaged=directory / f"{name}{_DAMAGED}")
        _read_back(verdict.file, passphrase)
        # A missing ledger is no damage, because peers have it. But a network's only member has no peers.
        lacks_ledger = Folder(root).genesis.exists() and not Folder(root).ledger.exists()
        expired = [] if lacks_ledger else _expired(verdict, prefix, keep)
        for path in expired:
            path.unlink()
    return verdict, expired


def _prefix(root: Path) -> str:
    """It includes the chain, because an organisation may be in several networks under one name."""
    org = read_settings(root).org
    with suppress(FileError):
        return f"{org}-{read_genesis(Folder(root).genesis).body.digest.hex()[:8]}-"
    return f"{org}-"


@contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Two rotations at once could delete each other's archives."""
    try:
        lock = take_lock(directory / _LOCK)
    except BlockingIOError as error:
        raise ArchiveError(f"another backup is writing to {directory}: wait for it to finish") from error
    try:
        yield
    finally:
        os.close(lock)


def _read_back(archive: Path, passphrase: str) -> None:
    try:
        with open_archive(archive, lambda: passphrase, lambda _size: None) as opened:
            for _ in opened.records:
                pass
    except (FileError, OSError) as error:
        archive.unlink(missing_ok=True)
        raise ArchiveError(f"{archive} could not be read back, so no backup was made: check its disk") from error


def _expired(new: Verdict, prefix: str, keep: int) -> list[Path]:
    def others(suffix: str) -> list[Path]:
        # Without the new archive, which need not have the latest date if the clock was set back.
        pattern = re.compile(rf"{re.escape(prefix)}[0-9]{{8}}T[0-9]{{6}}Z{re.escape(suffix)}")
        paths = [path for path in new.file.parent.iterdir() if pattern.fullmatch(path.name) and path != new.file]
        return sorted(paths, reverse=True)

    if new.defects:
        return others(_DAMAGED)[keep - 1 :]
    sound = others(_SOUND)
    if len(sound) < keep - 1:
        return []
    oldest_kept = min([new.file, *sound[: keep - 1]])
    return [*sound[keep - 1 :], *(path for path in others(_DAMAGED) if path < oldest_kept)]
