"""Finds exact copies of known files and folders in the data of a job or study.

Functions block, and raise `OSError` and `DataFolderError`.
"""

import os
from collections import Counter
from collections.abc import Collection, Iterable
from functools import lru_cache
from pathlib import Path

from node.base.sandbox.data_digests import data_digest
from node.base.sandbox.data_folder import scan
from node.base.sandbox.extra_files import digest_of
from node.base.types import Digest
from node.edge.vault.originals import Identity

DIGESTS_CACHED_MAX = 64

Entry = tuple[int, str]
"""The size and path of a file or folder."""


def identity_of(path: Path) -> Identity:
    """What an exact copy of a file or folder has in common with it."""
    files = scan(path).files.values() if path.is_dir() else [str(path)]
    return sum(map(os.path.getsize, files)), Digest(bytes.fromhex(data_digest(path)))


def entries_of(path: Path) -> list[Entry]:
    """A file, or a folder with all files and folders in it."""
    if not path.is_dir():
        return [(path.stat().st_size, str(path))]
    entries = []
    folder_sizes = Counter[str]()
    for name, file in scan(path).files.items():
        size = os.path.getsize(file)
        entries.append((size, file))
        folder = name
        while folder:
            folder = os.path.dirname(folder)
            folder_sizes[folder] += size
    return entries + [(size, str(path / folder)) for folder, size in folder_sizes.items()]


def find_copy(entries: Iterable[Entry], known: Collection[Identity]) -> Identity | None:
    """One of the known files and folders that is among the entries. Reads only the entries that have its size."""
    sizes = {size for size, _ in known}
    candidates = ((size, content_digest(Path(path))) for size, path in entries if size in sizes)
    return next((identity for identity in candidates if identity in known), None)


def content_digest(path: Path) -> Digest:
    """`data_digest`, cached: a padded version has the size of a retired one, and is checked in every round."""
    if path.is_dir():
        return Digest(bytes.fromhex(data_digest(path)))
    status = path.stat()
    return _file_digest(path, (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns))


@lru_cache(DIGESTS_CACHED_MAX)
def _file_digest(path: Path, signature: tuple[int, ...]) -> Digest:
    return Digest(bytes.fromhex(digest_of(path)))
