"""A write-ahead journal of the chunks that a command stores or deletes, for cleanup after an interruption.

Only needed for storage outside the vault's folder. Such storage may be shared, so listing it cannot identify orphaned
chunks.
"""

import json
import os
import re
import secrets
from collections.abc import Callable, Container
from dataclasses import dataclass
from pathlib import Path

from node.base.machine import sync_file
from node.base.types import Digest
from node.edge.vault.backends import ChunkStorage
from node.edge.vault.errors import VaultError
from node.edge.vault.locations import redact
from node.edge.vault.places import Places

_DIGEST = re.compile(r"[0-9a-f]{64}\Z")


@dataclass(frozen=True, slots=True)
class OrphanCleanup:
    """The result of deleting orphaned chunks from one storage location."""

    place: str
    deleted: int
    """How many were deleted. The last few may have been listed but never stored."""
    fault: str
    """Why some could not be deleted; empty if all were."""


class ChunkJournal:
    """The journal file of one command."""

    def __init__(self, folder: Path, place: str) -> None:
        """Create a new journal file. `place` is in its recorded form. Raises `OSError`."""
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.path = folder / secrets.token_hex(8)
        self._file = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND, 0o600)
        self._append(json.dumps(place))

    def put(self, *digests: Digest) -> None:
        """Add chunks before they are stored or deleted. May be called on any thread. Raises `OSError`."""
        self._append("\n".join(digest.hex() for digest in digests))

    def close(self) -> None:
        """Close the file. It stays on the disk for `sweep`."""
        os.close(self._file)

    def _append(self, line: str) -> None:
        rest = line.encode() + b"\n"
        while rest:
            # If the disk is nearly full, only a part may be written, without an error.
            rest = rest[os.write(self._file, rest) :]
        sync_file(self._file)


def sweep(
    path: Path, wanted: Container[Digest], places: Places, open_storage: Callable[[str], ChunkStorage]
) -> OrphanCleanup:
    """Delete the listed chunks, except those in `wanted`, and then the list. Raises `OSError` if it cannot be read."""
    first, *lines = path.read_text(errors="replace").split("\n")
    # After a power loss, the last line may be incomplete. Then its chunk was not stored yet.
    digests = [Digest(bytes.fromhex(line)) for line in lines if _DIGEST.match(line)]
    try:
        place = json.loads(first)
    except ValueError, RecursionError:
        place = None
    if not isinstance(place, str):
        path.unlink()
        return OrphanCleanup("", 0, "")
    place = places.current(place, digests)
    deleted = 0
    try:
        chunks = open_storage(place)
        for digest in digests:
            if digest not in wanted:
                chunks.sweep(digest)
                deleted += 1
    except (VaultError, OSError) as error:
        return OrphanCleanup(redact(place), deleted, str(error))
    path.unlink()
    return OrphanCleanup(redact(place), deleted, "")
