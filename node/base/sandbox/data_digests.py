"""The SHA-256 of approved data, which is a file or a folder."""

import hashlib
import os
import threading
from collections.abc import Mapping
from pathlib import Path

from node.base.sandbox.data_folder import scan
from node.base.sandbox.extra_files import digest_of

FOLDERS_CACHED_MAX = 64

_folder_digests: dict[bytes, bytes] = {}
"""The digests of folders' contents, by the digest of their files' metadata. Every round checks its folder again."""
_hashing = threading.Lock()


def data_digest(path: Path) -> str:
    """The digest of a file, or of a folder's file names and contents. Raises `OSError`, `DataFolderError`."""
    return _folder_digest(scan(path).files).hex() if path.is_dir() else digest_of(path)


def _folder_digest(files: Mapping[str, str]) -> bytes:
    """The SHA-256 over each file's name, a zero byte and its SHA-256. Files are read only if something has changed."""
    metadata = hashlib.sha256()
    for name, path in files.items():
        status = os.stat(path)
        metadata.update(ascii((name, path, status.st_ino, status.st_size, status.st_ctime_ns)).encode())
    if (known := _folder_digests.get(metadata.digest())) is not None:
        return known
    # A round that gave up waiting must not make the next one read the folder a second time.
    with _hashing:
        if (known := _folder_digests.get(metadata.digest())) is not None:
            return known
        content = hashlib.sha256()
        for name, path in files.items():
            content.update(os.fsencode(name) + b"\0" + bytes.fromhex(digest_of(Path(path))))
        if len(_folder_digests) >= FOLDERS_CACHED_MAX:
            del _folder_digests[next(iter(_folder_digests))]
        _folder_digests[metadata.digest()] = content.digest()
    return content.digest()
