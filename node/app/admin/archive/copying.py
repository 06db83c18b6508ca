"""Copies a folder that is in use into an archive. Each pass adds what has changed since the one before."""

import os
import sqlite3
import stat
import tempfile
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager
from pathlib import Path, PurePosixPath
from typing import BinaryIO

from node.app.admin.archive.contents import is_database, is_followed, must_settle, walk
from node.app.admin.archive.errors import ArchiveError, require_space
from node.app.admin.archive.records import CONTENT_BYTES_MAX, Content, Directory, File, Record, Removal
from node.base.messages import Message

_FOLDER: tuple[int, ...] = ()
"""The stamp of every folder."""


class Copier:
    """Methods raise `OSError`."""

    def __init__(self, root: Path, write: Callable[[Record], None], damaged: Collection[Path]) -> None:
        """The `damaged` files may be unreadable."""
        self._root = root
        self._damaged = damaged
        self._write = write
        self._stamps: dict[PurePosixPath, tuple[int, ...]] = {}
        """The state in which the archive has each file and folder."""
        self.links: dict[PurePosixPath, str] = {}
        """The links of the last pass, with their targets. They are not written."""

    def copy_changes(self) -> bool:
        """Make a pass. Returns whether the files that depend on each other were unchanged since the last one."""
        changed: list[PurePosixPath] = []
        gone = set(self._stamps)
        self.links = {}
        for path, status in walk(self._root):
            try:
                if stat.S_ISLNK(status.st_mode):
                    self.links[path] = os.readlink(self._root / path)
                    continue
                if is_database(path) or not (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
                    continue
                if self._stamps.get(path) != _stamp(status):
                    changed.append(path)
                    self._copy(path, status)
            except _Vanished:
                continue
            gone.discard(path)
        for path in sorted(gone):
            self._write(Removal(bytes(path)))
            del self._stamps[path]
        return not any(map(must_settle, (*changed, *gone)))

    def add(self, path: PurePosixPath, file: BinaryIO) -> None:
        """Write an open file. What is appended meanwhile is left out, so that a growing log has an end."""
        status = os.fstat(file.fileno())
        modified_ms = max(status.st_mtime_ns // 1_000_000, 0)
        self._write(File(bytes(path), modified_ms, is_executable=bool(status.st_mode & stat.S_IXUSR)))
        remaining = status.st_size
        while remaining and (data := file.read(min(remaining, CONTENT_BYTES_MAX))):
            self._write(Content(data))
            remaining -= len(data)

    def _copy(self, path: PurePosixPath, status: os.stat_result) -> None:
        if stat.S_ISDIR(status.st_mode):
            self._write(Directory(bytes(path)))
            self._stamps[path] = _FOLDER
            return
        if self._root / path in self._damaged and not _is_readable(self._root / path):
            # An empty file stays recognizable as damaged. A missing one could mean that nobody has opted out.
            self._write(File(bytes(path), 0, is_executable=False))
            self._stamps[path] = _stamp(status)
            return
        # The file may have become a link or a pipe since it was examined.
        flags = os.O_RDONLY | os.O_NONBLOCK | (0 if is_followed(path) else os.O_NOFOLLOW)
        try:
            descriptor = os.open(self._root / path, flags)
        except FileNotFoundError as error:
            raise _Vanished from error
        with open(descriptor, "rb") as file:
            self._stamps[path] = _stamp(os.fstat(descriptor))
            self.add(path, file)


class _Vanished(Exception):
    """A file was deleted after it was listed."""


@contextmanager
def database_copy(root: Path, database: Path, copy_into: Callable[[sqlite3.Connection], None]) -> Iterator[BinaryIO]:
    """An unnamed copy of a database on the member's own disk, since it is not encrypted. Raises `ArchiveError`."""
    with tempfile.NamedTemporaryFile(dir=root, prefix=".copy-", delete=False) as file:
        try:
            try:
                target = sqlite3.connect(file.name)
                target.execute("PRAGMA journal_mode = OFF")
            finally:
                # Even a killed process then leaves nothing behind.
                os.unlink(file.name)
            with closing(target):
                target.execute("PRAGMA synchronous = OFF")
                require_space(root, database.stat().st_size)
                copy_into(target)
        except (sqlite3.Error, OSError) as error:
            reason = getattr(error, "strerror", None) or error
            raise ArchiveError(
                Message.of(
                    "cannot copy {database} ({reason}), so no backup was made: its disk needs room for a temporary "
                    "copy of it. If it has that, run: {lepton doctor}",
                    database=database,
                    reason=reason,
                )
            ) from error
        yield file.file  # type: ignore[misc]


def _is_readable(path: Path) -> bool:
    try:
        with path.open("rb") as file:
            while file.read(CONTENT_BYTES_MAX):
                pass
    except OSError:
        return False
    return True


def _stamp(status: os.stat_result) -> tuple[int, ...]:
    if stat.S_ISDIR(status.st_mode):
        return _FOLDER
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
