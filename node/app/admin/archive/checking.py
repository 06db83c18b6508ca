"""Verifies an archive without room for the member's data.

The verifiers read a folder, so the keys, databases and the vault's records go to a temporary one. A chunk's name is its
digest, so it is verified as it passes, and leaves only an empty file there.
"""

import os
import re
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final

from node.app.admin.archive.creation import Progress
from node.app.admin.archive.errors import FULL, ArchiveError
from node.app.admin.archive.reading import extract_member, open_archive
from node.app.admin.archive.records import Content, File, Link, Record, Removal
from node.app.admin.archive.soundness import Verdict, damage_in, defects_of, open_keys
from node.app.folder.settings import Folder, read_settings
from node.base.types import Digest
from node.edge.storage.keys import KEYS_FOLDER
from node.edge.vault.chunks import is_chunk, sealed_bytes_max

_CHUNK: Final = re.compile(rb".*/[0-9a-f]{2}/([0-9a-f]{64})", re.DOTALL)
_NAMES: Final = Folder(Path())
_IDENTITY: Final = (Path(KEYS_FOLDER), _NAMES.settings, _NAMES.format, _NAMES.card, _NAMES.genesis)
_RECORDS: Final = (_NAMES.ledger, _NAMES.permits, _NAMES.vault, _NAMES.audit)
_UNPACKED: Final = frozenset(bytes(path) for path in (*_IDENTITY, *_RECORDS))


def verify_archive(archive: Path, passphrase: Callable[[], str], progress: Progress) -> Verdict:
    """Authenticate an archive, and verify its keys, chunks and databases.

    Raises `ArchiveError`, `FileError`, `OSError`.
    """
    with open_archive(archive, passphrase, progress) as opened, tempfile.TemporaryDirectory(prefix="lepton-") as root:
        folder = Folder(Path(root).resolve())
        sound: set[bytes] = set()
        try:
            summary = extract_member(archive, _without_bulk(opened.records, sound), folder)
        except OSError as error:
            if error.errno not in FULL:
                raise
            raise ArchiveError(
                f"cannot check {archive}, because {folder.root.parent} has no room for a temporary copy of its ledger: "
                "set TMPDIR to a folder on another disk"
            ) from error
        keys = open_keys(folder.root, opened.passphrase)
        damages = [
            damage
            for damage in damage_in(folder, read_settings(folder.root).org_id, keys, is_copy=True)
            if os.fsencode(os.path.relpath(damage.path, folder.root)) not in sound
            and not damage.path.is_relative_to(folder.models)
        ]
        return Verdict(archive, summary, defects_of(folder, damages, opened.defects))


def _without_bulk(records: Iterable[Record], sound: set[bytes]) -> Iterator[Record]:
    """Pass on what the verifiers read. Adds the paths of the chunks that match their names to `sound`."""
    chunk: re.Match[bytes] | None = None
    content = bytearray()
    is_unpacked = False
    for record in records:
        if isinstance(record, Content):
            if chunk is not None and len(content) <= sealed_bytes_max(0):
                content += record.data
            elif is_unpacked:
                yield record
            continue
        if chunk is not None and is_chunk(Digest(bytes.fromhex(chunk[1].decode())), bytes(content)):
            sound.add(chunk[0])
        chunk = None
        content.clear()
        if isinstance(record, File | Removal):
            sound.discard(record.path)
        if isinstance(record, File):
            chunk = _CHUNK.fullmatch(record.path)
            is_unpacked = chunk is None and record.path.partition(b"/")[0] in _UNPACKED
            if chunk is None and not is_unpacked:
                continue
        if not isinstance(record, Link):
            yield record
