"""Salted digests (commitments) of data files. The digest goes to the ledger, the salt stays with the member.

The secret salt prevents a dictionary attack on the file's contents. Anyone who is later given the file and the salt
can verify the commitment.
"""

import json
from dataclasses import dataclass, field
from pathlib import Path

from node.base.crypto import digest
from node.base.sandbox.data_digests import data_digest
from node.base.sandbox.extra_files import digest_of
from node.base.types import Digest
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically

SALT_BYTES = 32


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
    return FileCommitment(shown_as, salt, folder_commitment(salt, bytes.fromhex(data_digest(path))))


def folder_commitment(salt: bytes, content: bytes) -> Digest:
    """The commitment to the folder with this `data_digest`."""
    return Digest(digest("lepton/data-folder", salt, content))


def keep(folder: Path, name: str, committed: FileCommitment) -> None:
    """Write a commitment with its salt to a private file, synced to disk. Raises `OSError`."""
    make_private_folder(folder)
    content = {
        "path": committed.path,
        "salt": committed.salt.hex(),
        "commitment": committed.commitment.hex(),
    }
    write_atomically(folder / f"{name}.json", json.dumps(content).encode(), mode=PRIVATE_MODE)
