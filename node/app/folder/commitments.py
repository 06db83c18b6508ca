"""Salted digests (commitments) of data files. The digest goes to the ledger, the salt stays with the member.

The secret salt prevents a dictionary attack on the file's contents. Anyone who is later given the file and the salt
can verify the commitment.
"""

import hashlib
import json
import os
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from node.base.crypto import digest
from node.base.documents import read_object
from node.base.read_hints import LEGACY_MATCHING
from node.base.types import Digest
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically
from node.programs.data_folder import scan
from node.programs.extra_files import digest_of

SALT_BYTES = 32
FOLDERS_CACHED_MAX = 64
WITH_HINTS = "with_hints"
"""The key under which a record with hints is nested. A release that would ignore them then fails to read it."""
MATCHING = "matching"
"""The key for the version of the rule that matches categories and missing codes. Records before 0.5.0 lack it."""
MATCHING_VERSION = 2

_folder_digests: dict[bytes, bytes] = {}
"""The digests of folders' contents, by the digest of their files' metadata. Every round checks its folder again."""
_hashing = threading.Lock()


@dataclass(frozen=True, slots=True)
class FileCommitment:
    """A file's commitment and its salt."""

    path: str
    salt: bytes
    commitment: Digest
    notes: tuple[str, ...] = field(default=(), compare=False)
    """Warnings about the rows, from when they were approved for a job."""
    read_as: tuple[str, ...] = field(default=(), compare=False)
    """The `--read-as` hints with which the job reads the file."""


def commit_file(path: Path, shown_as: str, salt: bytes) -> FileCommitment:
    """The commitment over the salt and the file's SHA-256. Streams the file. Raises `OSError`."""
    return FileCommitment(shown_as, salt, file_commitment(salt, bytes.fromhex(digest_of(path))))


def file_commitment(salt: bytes, sha256: bytes) -> Digest:
    """The commitment to the file with this SHA-256."""
    return Digest(digest("lepton/data", salt, sha256))


def commit_data(path: Path, shown_as: str, salt: bytes) -> FileCommitment:
    """The commitment of a file, or of a folder's file names and contents. Raises `OSError`, `DataFolderError`."""
    if not path.is_dir():
        return commit_file(path, shown_as, salt)
    return FileCommitment(shown_as, salt, Digest(digest("lepton/data-folder", salt, _folder_digest(scan(path).files))))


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


def keep(folder: Path, name: str, committed: FileCommitment) -> None:
    """Write a commitment with its salt to a private file, synced to disk. Raises `OSError`."""
    make_private_folder(folder)
    content = {
        "path": committed.path,
        "salt": committed.salt.hex(),
        "commitment": committed.commitment.hex(),
        "notes": committed.notes,
        "read_as": committed.read_as,
    }
    write_atomically(folder / f"{name}.json", encode_record(content), mode=PRIVATE_MODE)


def changes_rows(read_as: Sequence[str]) -> bool:
    """Whether a table could be read differently without these hints."""
    return not all(hint.startswith("real=") for hint in read_as)


def encode_record(content: Mapping[str, Any]) -> bytes:
    """The file that records an approval's data."""
    content = {**content, MATCHING: MATCHING_VERSION}
    return json.dumps({WITH_HINTS: content} if changes_rows(content["read_as"]) else content).encode()


def read_record(path: Path) -> dict[str, Any]:
    """Read what `encode_record` made. Raises `OSError`, `TypeError`, `ValueError`."""
    content = read_object(path.read_bytes())
    return dict(content.get(WITH_HINTS, content))


def parse_commitment(content: Mapping[str, Any]) -> FileCommitment:
    """Read what `keep` wrote. Raises `KeyError`, `TypeError`, `ValueError`."""
    salt, commitment = (bytes.fromhex(content[field]) for field in ("salt", "commitment"))
    return FileCommitment(str(content["path"]), salt, Digest(commitment), *parse_lists(content))


def parse_lists(content: Mapping[str, Any]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The notes and the hints in a record; files from older versions have none. Raises `TypeError`."""
    notes, read_as = (tuple(map(str, content.get(name, ()))) for name in ("notes", "read_as"))
    return notes, read_as if MATCHING in content else (*read_as, LEGACY_MATCHING)
