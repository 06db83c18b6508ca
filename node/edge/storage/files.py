"""Writes files atomically: after a crash there is either the complete old file or the complete new one."""

import os
import re
import secrets
import shutil
from collections.abc import Callable, Iterable
from pathlib import Path

from node.base.machine import sync_file
from node.edge.storage.direct import write_parts
from node.edge.storage.errors import FileDamaged, FileMissing

_DRAFT = re.compile(r"\..+\.[0-9a-f]{12}")

PRIVATE_MODE = 0o600
PUBLIC_MODE = 0o644
FOLDER_MODE = 0o700


class Files:
    """The file operations used by the vote log and snapshots. Tests substitute a recording implementation.

    Every method raises `OSError`. A file's contents survive a power loss once it is synced; its name, once the folder
    is.
    """

    def create(self, path: Path, mode: int) -> int:
        """Create a file, and return its descriptor for reading and writing."""
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, mode)

    def open(self, path: Path) -> int:
        """Open an existing file for reading and writing. Does not follow symbolic links."""
        return os.open(path, os.O_RDWR | os.O_NOFOLLOW | os.O_CLOEXEC)

    def write(self, descriptor: int, content: bytes, at: int) -> None:
        """Write all of `content` at this offset."""
        done = 0
        while done < len(content):
            done += os.pwrite(descriptor, content[done:], at + done)

    def truncate(self, descriptor: int, size: int) -> None:
        os.ftruncate(descriptor, size)

    def sync(self, descriptor: int) -> None:
        """Flush the file's contents to disk."""
        sync_file(descriptor)

    def rename(self, path: Path, target: Path) -> None:
        """Rename a file or folder. Replaces a file that has the new name."""
        path.replace(target)

    def remove(self, path: Path) -> None:
        """Delete the file if it exists."""
        path.unlink(missing_ok=True)

    def remove_folder(self, folder: Path) -> None:
        """Delete the folder and its contents, as far as possible."""
        shutil.rmtree(folder, ignore_errors=True)

    def sync_folder(self, folder: Path) -> None:
        """Flush the folder's entries to disk."""
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            sync_file(descriptor)
        finally:
            os.close(descriptor)


OS_FILES = Files()


def make_private_folder(folder: Path) -> None:
    """Create `folder` and its parents. Only the owner can access it."""
    folder.mkdir(parents=True, exist_ok=True, mode=FOLDER_MODE)
    folder.chmod(FOLDER_MODE)


def write_atomically(path: Path, content: bytes, *, mode: int) -> None:
    """Atomically replace and sync the file. Raises `OSError`, leaving the old file unchanged."""
    os.close(replace_atomically(path, content, mode=mode))


def write_parts_atomically(
    path: Path,
    parts: Iterable[bytes | memoryview],
    *,
    mode: int,
    cached: bool = False,
    on_written: Callable[[os.stat_result], None] = lambda status: None,
) -> None:
    """Like `write_atomically`, for content that is not in memory as a whole. `on_written` precedes the rename.

    A large file bypasses the page cache, unless it should stay `cached` because it is read again soon.
    """

    def write(draft: Path, descriptor: int) -> None:
        write_parts(descriptor, parts, cached=cached)
        on_written(os.fstat(descriptor))

    os.close(replace_atomically(path, b"", mode=mode, prepare=write))


def replace_atomically(
    path: Path,
    content: bytes,
    *,
    mode: int,
    prepare: Callable[[Path, int], None] | None = None,
    files: Files = OS_FILES,
) -> int:
    """Like `write_atomically`, but returns the open descriptor. `prepare` is called before the rename."""
    draft = draft_of(path)
    descriptor = files.create(draft, mode)
    try:
        os.fchmod(descriptor, mode)
        if prepare is not None:
            prepare(draft, descriptor)
        files.write(descriptor, content, 0)
        files.sync(descriptor)
        files.rename(draft, path)
        files.sync_folder(path.parent)
    except BaseException:
        os.close(descriptor)
        files.remove(draft)
        raise
    return descriptor


def write_once(path: Path, content: bytes, *, mode: int) -> None:
    """Like `write_atomically`, but raises `FileExistsError` if the file exists."""
    draft = draft_of(path)
    try:
        write_atomically(draft, content, mode=mode)
        # Unlike a rename, a link never replaces an existing file.
        os.link(draft, path)
    finally:
        draft.unlink(missing_ok=True)
    sync_folder(path.parent)


def draft_of(path: Path) -> Path:
    """A new temporary name for the file, which `remove_drafts` recognizes."""
    return path.with_name(f".{path.name}.{secrets.token_hex(6)}")


def remove_drafts(folder: Path) -> None:
    """Recursively delete temporary files left by killed processes. There must be no concurrent writers."""
    for path in folder.rglob(".*"):
        if _DRAFT.fullmatch(path.name) and path.is_file():
            path.unlink(missing_ok=True)


def sync_folder(folder: Path) -> None:
    """Flush the folder's entries to disk."""
    OS_FILES.sync_folder(folder)


def read_bounded(path: Path, bytes_max: int) -> bytes:
    """Read the file. Raises `FileMissing`, and `FileDamaged` if it is larger than `bytes_max`."""
    try:
        with path.open("rb") as file:
            content = file.read(bytes_max + 1)
    except OSError as error:
        raise FileMissing(f"cannot read {path} ({error.strerror}): check that it exists and is readable") from error
    if len(content) > bytes_max:
        raise FileDamaged(f"{path} is larger than {bytes_max} bytes: check that it is the right file")
    return content
