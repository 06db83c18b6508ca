"""Enforces the size limit of an output folder from outside the program, by measuring it.

A file counts at its length or its allocated size, whichever is larger, so a sparse file counts in full. Deleted files
count while a process of the program has them open. A program has other ways to hide a file, such as keeping it only
mapped, so the disk's free space is watched as well.
"""

import os
import shutil
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.base.extras import optional_imports
from node.base.sandbox.output_folder import DEPTH_MAX, OutputFolder

with optional_imports("psutil"):
    import psutil

ENTRIES_MAX: Final = 100_000
ENTRY_BYTES_MIN: Final = 4096
CHANGE_BYTES_MIN: Final = 1 << 20
RESERVE_BYTES: Final = 1 << 30
"""The free space that a program must leave for the daemon, or half of what it found if that is less."""


class Quota:
    """The limits on one run of a program. Methods block. A reason that they return means that it must stop."""

    def __init__(self, folder: OutputFolder, limit_mb: int, advice: str, *, is_lasting: bool) -> None:
        """`advice` says how to make room. Raises `OSError`."""
        self._folder = folder
        self._limit_mb = limit_mb
        self._free_bytes = shutil.disk_usage(folder.path).free
        self._reserve_bytes = min(RESERVE_BYTES, self._free_bytes // 2)
        self._name = f"The output folder {folder.path}" if is_lasting else "The program's temporary output folder"
        self._advice = advice

    def why_exceeded(self, tree: Collection[psutil.Process] = ()) -> str | None:
        """Measure the folder, and the deleted files that these processes have open."""
        try:
            self._free_bytes = shutil.disk_usage(self._folder.path).free
            excess = self._excess(tree)
        except OSError as error:
            excess = f"cannot be measured: {error.strerror}. {self._advice}."
        return excess and f"{self._name} {excess}"

    def may_have_grown(self) -> bool:
        """Whether the disk's free space has changed since the last measurement, which is fast to check."""
        with suppress(OSError):
            return abs(shutil.disk_usage(self._folder.path).free - self._free_bytes) >= CHANGE_BYTES_MIN
        return True

    def why_disk_is_full(self) -> str | None:
        """Check only the free space, which is fast."""
        with suppress(OSError):
            if (free := shutil.disk_usage(self._folder.path).free) < self._reserve_bytes:
                return f"{self._name} is on a disk with only {free >> 20} MiB left. {self._advice}, or free some space."
        return None

    def _excess(self, tree: Collection[psutil.Process]) -> str | None:
        # By inode, because a file may have several names and descriptors.
        sizes = {status.st_ino: _size(status) for status in _deleted_files(tree, self._folder.path.lstat().st_dev)}
        for count, entry in enumerate(self._folder.entries(), start=1):
            if count > ENTRIES_MAX:
                return f"is full: it has more than {ENTRIES_MAX:,} files and folders. {self._advice}."
            if not entry.is_complete:
                return f"has a folder that is unreadable or nested {DEPTH_MAX} levels deep. {self._advice}."
            sizes[entry.status.st_ino] = _size(entry.status)
        if sum(sizes.values()) > self._limit_mb << 20:
            return (
                f"is full: the program wrote more than its quota of {self._limit_mb:,} MiB. {self._advice}, "
                "or raise `outputs_mb` in [learning] of node.toml."
            )
        return None


def _size(status: os.stat_result) -> int:
    return max(status.st_size, status.st_blocks * 512, ENTRY_BYTES_MIN)


def _deleted_files(tree: Collection[psutil.Process], device: int) -> Iterator[os.stat_result]:
    """The open files on a device that have no name any more. Only Linux shows them."""
    for process in tree:
        with suppress(OSError):
            for link in Path(f"/proc/{process.pid}/fd").iterdir():
                with suppress(OSError):
                    status = link.stat()
                    if stat.S_ISREG(status.st_mode) and (status.st_dev, status.st_nlink) == (device, 0):
                        yield status
