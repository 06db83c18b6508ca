"""Decides which files a Dask worker can use in place, and lets it verify that it sees the same ones as the daemon."""

import hashlib
import os
from collections.abc import Collection, Iterable
from pathlib import Path

from node.base.sandbox.data_folder import scan


def is_shared(paths: Iterable[Path], shared_folders: Collection[str]) -> bool:
    """Whether all of these real paths are in the folders that the workers share with the daemon; blocking."""
    prefixes = tuple(os.path.join(os.path.realpath(folder), "") for folder in shared_folders)
    return all(os.path.join(path, "").startswith(prefixes) for path in paths)


def fingerprint(path: Path) -> str:
    """A digest of the names, sizes and modification times in a file or folder.

    Inode numbers and fractions of seconds are left out, because they can differ between a file system's clients.
    Blocks; raises `DataFolderError`, `OSError`.
    """
    files = scan(path).files if path.is_dir() else {"": str(path)}
    digest = hashlib.sha256()
    for name, real in files.items():
        status = os.stat(real)
        digest.update(os.fsencode(f"{name}\0{status.st_size}\0{int(status.st_mtime)}\0"))
    return digest.hexdigest()
