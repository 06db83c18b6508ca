"""Reads and writes refounding files: a tag, and the encoding of a record. `node.ledger.refounding` verifies it."""

import tempfile
from pathlib import Path

from node.base.codec import DecodeError, decode, encode
from node.edge.storage.backup import snapshot_head
from node.edge.storage.errors import FileDamaged
from node.edge.storage.files import PRIVATE_MODE, read_bounded, write_atomically
from node.edge.storage.formats import check_tag
from node.edge.storage.reader import SqliteReader
from node.edge.storage.snapshots import state_chunks
from node.ledger.refounding.record import Record, Snapshot

_TAG = b"lepton refounding 1\n"
FILE_BYTES_MAX = 4 << 30


def read_record(path: Path) -> Record:
    """Raises `FileMissing`, `FileDamaged`, `NewerFormat`."""
    content = read_bounded(path, min(path.stat().st_size, FILE_BYTES_MAX))
    check_tag(path, content, _TAG)
    if not content.startswith(_TAG):
        raise FileDamaged(f"{path} is not a refounding file; to start a refounding, name a file that doesn't exist")
    try:
        return decode(Record, content.removeprefix(_TAG))
    except DecodeError as error:
        raise FileDamaged(f"{path} is damaged or truncated: ask for the file again") from error


def write_record(path: Path, record: Record) -> None:
    """Replace the file atomically. Raises `OSError`."""
    write_atomically(path, _TAG + encode(record), mode=PRIVATE_MODE)


def take_snapshot(reader: SqliteReader, scratch: Path) -> Snapshot:
    """The latest block that the frozen reader sees, with its state. Uses the folder `scratch`. Raises `StoreError`."""
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        parts, chunks = zip(*state_chunks(Path(directory, "sorted"), reader), strict=True)
    return Snapshot(snapshot_head(reader, parts), chunks)
