"""Salted digests (commitments) of data files. The digest goes to the ledger, the salt stays with the member.

The secret salt prevents a dictionary attack on the file's contents. Anyone who is later given the file and the salt
can verify the commitment.
"""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from node.base.crypto import digest
from node.base.types import Digest
from node.edge.storage import PRIVATE_MODE, make_private_folder, write_atomically

SALT_BYTES = 32
CHUNK_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class FileCommitment:
    """A file's commitment and its salt."""

    path: str
    salt: bytes
    commitment: Digest
    notes: tuple[str, ...] = field(default=(), compare=False)
    """Warnings about the rows, from when they were approved for a job."""


def commit_file(path: Path, shown_as: str, salt: bytes) -> FileCommitment:
    """The commitment over the salt and the file's SHA-256. Streams the file. Raises `OSError`."""
    hasher = hashlib.sha256()
    with path.open("rb") as file:
        while chunk := file.read(CHUNK_BYTES):
            hasher.update(chunk)
    return FileCommitment(shown_as, salt, Digest(digest("lepton/data", salt, hasher.digest())))


def keep(folder: Path, name: str, committed: FileCommitment) -> None:
    """Write a commitment with its salt to a private file, synced to disk. Raises `OSError`."""
    make_private_folder(folder)
    content = {
        "path": committed.path,
        "salt": committed.salt.hex(),
        "commitment": committed.commitment.hex(),
        "notes": committed.notes,
    }
    write_atomically(folder / f"{name}.json", json.dumps(content).encode(), mode=PRIVATE_MODE)


def parse_commitment(content: Mapping[str, Any]) -> FileCommitment:
    """Read what `keep` wrote. Raises `KeyError`, `TypeError`, `ValueError`."""
    salt, commitment = (bytes.fromhex(content[field]) for field in ("salt", "commitment"))
    return FileCommitment(str(content["path"]), salt, Digest(commitment), parse_notes(content))


def parse_notes(content: Mapping[str, Any]) -> tuple[str, ...]:
    """The notes in a commitment file; files from older versions have none. Raises `TypeError`."""
    return tuple(str(note) for note in content.get("notes", ()))
