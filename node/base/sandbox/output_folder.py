"""A program's output folder, as its owner sees it from outside: listing, measuring, writing and deleting.

The program controls everything in the folder, and may change it at any moment. So each name is opened relative to its
parent's descriptor, links are never followed, and only folders and regular files are opened.
"""

import errno
import os
import secrets
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import BinaryIO, Final

from node.base.output_links import is_special

DEPTH_MAX: Final = 32
"""Folders below this depth are not entered."""
_REPLACED: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
"""The errors of opening a folder that has just been deleted or replaced."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A file, folder, link, pipe or socket."""

    path: str
    """Relative to the output folder."""
    status: os.stat_result
    is_complete: bool = True
    """False for a folder whose contents are missing from the listing, because it is too deep or unreadable."""


@dataclass(frozen=True, slots=True)
class OutputFolder:
    """Methods block, and raise `OSError`."""

    path: Path

    def create(self) -> None:
        """Create the folder unless it exists. The program can change its mode, but not that of its parent."""
        self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.path.mkdir(mode=0o700, exist_ok=True)
        with _opened(self.path):
            pass

    def entries(self) -> Iterator[Entry]:
        """Everything in the folder, in no particular order. Nothing if the folder doesn't exist."""
        with suppress(FileNotFoundError), _opened(self.path) as root:
            yield from _walk(root, "", 1)

    def open(self, name: str) -> BinaryIO:
        """Open the regular file at a relative path to read and write it, creating it and its folders if necessary."""
        self.create()
        with _opened(self.path) as root:
            return _open_file(root, PurePosixPath(name).parts)

    def clear(self) -> None:
        """Delete the contents. The folder stays, because it may be a running program's working directory."""
        with suppress(FileNotFoundError), _opened(self.path) as root:
            while _clear(root, root, 1):
                pass

    def remove_special_files(self) -> None:
        """Delete the links, pipes and sockets, which other tools would follow or wait on."""
        with suppress(FileNotFoundError), _opened(self.path) as root:
            _remove_special(root, 1)

    def remove(self) -> None:
        """Delete the folder itself, in whose extended attributes a program can store data too."""
        self.clear()
        with suppress(FileNotFoundError):
            self.path.rmdir()


@contextmanager
def _opened(name: str | Path, parent: int | None = None) -> Iterator[int]:
    """Open a folder, and give its owner back any permission that the program has removed."""
    flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
    try:
        descriptor = os.open(name, flags, dir_fd=parent)
    except PermissionError:
        # Raised if the name has become a link, or if the C library cannot avoid following one.
        with suppress(NotImplementedError, ValueError):
            os.chmod(name, stat.S_IRWXU, dir_fd=parent, follow_symlinks=False)
        descriptor = os.open(name, flags, dir_fd=parent)
    try:
        if (mode := os.fstat(descriptor).st_mode) & stat.S_IRWXU != stat.S_IRWXU:
            os.fchmod(descriptor, stat.S_IMODE(mode) | stat.S_IRWXU)
        yield descriptor
    finally:
        os.close(descriptor)


def _walk(folder: int, prefix: str, depth: int) -> Iterator[Entry]:
    with os.scandir(folder) as children:
        for child in children:
            try:
                status = child.stat(follow_symlinks=False)
            except FileNotFoundError:
                continue
            path, is_folder = prefix + child.name, stat.S_ISDIR(status.st_mode)
            is_complete = not is_folder or depth < DEPTH_MAX
            if is_folder and is_complete:
                try:
                    with _opened(child.name, folder) as inner:
                        yield from _walk(inner, f"{path}/", depth + 1)
                except OSError as error:
                    is_complete = error.errno in _REPLACED
            yield Entry(path, status, is_complete)


def _open_file(folder: int, parts: tuple[str, ...]) -> BinaryIO:
    name, *rest = parts
    assert name not in ("/", ".."), "the path stays inside the folder"
    if rest:
        with suppress(FileExistsError):
            os.mkdir(name, 0o700, dir_fd=folder)
        with _opened(name, folder) as inner:
            return _open_file(inner, tuple(rest))
    # Without O_NONBLOCK, a pipe or a lease could make this wait.
    descriptor = os.open(name, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600, dir_fd=folder)
    status = os.fstat(descriptor)
    if not stat.S_ISREG(status.st_mode) or status.st_nlink > 1:
        os.close(descriptor)
        raise OSError(errno.EINVAL, "Not a regular file with a single name", name)
    return open(descriptor, "r+b")


def _remove_special(folder: int, depth: int) -> None:
    for name in os.listdir(folder):
        with suppress(FileNotFoundError):
            mode = os.stat(name, dir_fd=folder, follow_symlinks=False).st_mode
            if is_special(mode):
                os.unlink(name, dir_fd=folder)
            elif stat.S_ISDIR(mode) and depth < DEPTH_MAX:
                with _opened(name, folder) as inner:
                    _remove_special(inner, depth + 1)


def _clear(root: int, folder: int, depth: int) -> bool:
    """Empty a folder. What is too deep moves to the root instead; returns whether anything did."""
    has_moved = False
    for name in os.listdir(folder):
        with suppress(FileNotFoundError):
            if not stat.S_ISDIR(os.stat(name, dir_fd=folder, follow_symlinks=False).st_mode):
                os.unlink(name, dir_fd=folder)
                continue
            with _opened(name, folder) as inner:
                if depth < DEPTH_MAX:
                    has_moved |= _clear(root, inner, depth + 1)
                    os.rmdir(name, dir_fd=folder)
                else:
                    os.rename(name, secrets.token_hex(8), src_dir_fd=folder, dst_dir_fd=root)
                    has_moved = True
    return has_moved
