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

_TAG = b"lepton refounding 2\n"
_FIRST_TAG = b"lepton refounding 1\n"
_NO_RESET = b"\x00"
"""The encoding of a record's last field, `reset_ms`, if that is None. Format 1 lacks the field."""
FILE_BYTES_MAX = 4 << 30


def read_record(path: Path) -> Record:
    """Raises `FileMissing`, `FileDamaged`, `NewerFormat`."""
    content = read_bounded(path, min(path.stat().st_size, FILE_BYTES_MAX))
    if content.startswith(_FIRST_TAG):
        content = _TAG + content.removeprefix(_FIRST_TAG) + _NO_RESET
    check_tag(path, content, _TAG)
    if not content.startswith(_TAG):
        raise FileDamaged(f"{path} is not a refounding file; to start a refounding, name a file that doesn't exist")
    try:
        return decode(Record, content.removeprefix(_TAG))
    except DecodeError as error:
        raise FileDamaged(f"{path} is damaged or truncated: ask for the file again") from error


def write_record(path: Path, record: Record) -> None:
    """Replace the file atomically, in the oldest format that can hold the record. Raises `OSError`."""
    if record.reset_ms is None:
        content = _FIRST_TAG + encode(record).removesuffix(_NO_RESET)
    else:
        content = _TAG + encode(record)
    write_atomically(path, content, mode=PRIVATE_MODE)


def take_snapshot(reader: SqliteReader, scratch: Path) -> Snapshot:
    """The latest block that the frozen reader sees, with its state. Uses the folder `scratch`. Raises `StoreError`."""
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        parts, chunks = zip(*state_chunks(Path(directory, "sorted"), reader), strict=True)
    return Snapshot(snapshot_head(reader, parts), chunks)
