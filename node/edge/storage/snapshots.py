"""Creates, stores and receives state snapshots.

::

    DIR/snapshots/<height>/head     the snapshot's head, an encoded `SnapshotHead`
    DIR/snapshots/<height>/chunks   frames: index, length, CRC-32, chunk
    DIR/snapshots/incoming/...      a snapshot that is being fetched: first its head, then its chunks as they arrive
    DIR/snapshots/making/...        a snapshot that is being made, and a table of the state sorted like its tree
    DIR/snapshots/doomed/...        a snapshot that is being deleted

A folder gets its final name when it is complete and synced, and is renamed before it is deleted. So after a crash, no
incomplete snapshot has a final name.

All calls block, and are made on worker threads. `node.ledger.snapshot` verifies what other members send.
"""

import os
import sqlite3
import struct
import zlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from node.base.codec import encode
from node.base.messages import Message
from node.base.types import Height
from node.edge.storage.errors import StoreDamaged, StoreError
from node.edge.storage.files import OS_FILES, PRIVATE_MODE, Files, make_private_folder, replace_atomically
from node.edge.storage.reader import SqliteReader
from node.ledger import system
from node.ledger.light_client import build_path
from node.ledger.snapshot import (
    CHUNK_BYTES_MAX,
    ENTRY_BYTES,
    HEAD_BYTES_MAX,
    Sizes,
    SnapshotHead,
    Subtree,
    encode_chunk,
    upper_nodes,
)
from node.ledger.tree import hashed, key_hash, key_range, subtree

SNAPSHOTS_MAX = 2
"""How many snapshots are kept; older ones are deleted."""
ROWS_AT_ONCE = 1_000
_FRAME = struct.Struct(">III")
_INCOMING, _MAKING, _DOOMED = "incoming", "making", "doomed"


@dataclass(frozen=True, slots=True)
class _Frame:
    """The position of a chunk in its file."""

    at: int
    length: int


class SnapshotFiles:
    """The folder of a member's snapshots."""

    def __init__(self, root: Path, files: Files = OS_FILES) -> None:
        """Creates the folder `root` if it is missing. Raises `OSError`."""
        self._root = root
        self._files = files
        make_private_folder(root)
        for left in (_MAKING, _DOOMED):
            files.remove_folder(root / left)
        self._frames: dict[Height, dict[int, _Frame]] = {}

    def heights(self) -> tuple[Height, ...]:
        """The heights of the complete snapshots, ascending."""
        return tuple(sorted(Height(int(folder.name)) for folder in self._root.iterdir() if folder.name.isdigit()))

    def head(self, height: Height) -> bytes | None:
        """The head of a complete snapshot."""
        return _read(self._root / str(height) / "head")

    def chunk(self, height: Height, index: int) -> bytes | None:
        """A chunk of a complete snapshot. Raises `StoreDamaged`."""
        path = self._root / str(height) / "chunks"
        if height not in self._frames:
            if not path.is_file():
                return None
            self._frames[height] = dict(_frames(path))
        frame = self._frames[height].get(index)
        return None if frame is None else _chunk(path, frame)

    def make(self, reader: SqliteReader, cancelled: Callable[[], bool]) -> Height | None:
        """Make a snapshot of the state that the frozen reader sees, and close the reader. Returns its height.

        Returns None if there is no block yet, or if it was cancelled. Raises `StoreDamaged` if the state does not match
        the state root in the last block, `OSError`.
        """
        try:
            height = reader.height()
            if height == 0:
                return None
            folder = self._root / _MAKING
            self._files.remove_folder(folder)
            make_private_folder(folder)
            if not _make(folder, reader, height, cancelled, self._files):
                return None
            self._finish(folder, height)
            return height
        finally:
            reader.close()

    # The snapshot that is being fetched

    def incoming(self) -> bytes | None:
        """The head of the snapshot that is being fetched."""
        return _read(self._root / _INCOMING / "head")

    def begin_incoming(self, head: bytes, *, same: bool) -> None:
        """Begin to fetch the snapshot with this head. `same` keeps the chunks that are there. Raises `OSError`."""
        if not same:
            self.drop_incoming()
        folder = self._root / _INCOMING
        make_private_folder(folder)
        os.close(replace_atomically(folder / "head", head, mode=PRIVATE_MODE, files=self._files))

    def incoming_chunks(self) -> Iterator[tuple[int, bytes]]:
        """Yield the (index, chunk) received so far. At the first damaged chunk, the rest of the file is cut off."""
        path = self._root / _INCOMING / "chunks"
        if not path.is_file():
            return
        end = 0
        for index, frame in _frames(path):
            try:
                chunk = _chunk(path, frame)
            except StoreDamaged:
                break
            end = frame.at + frame.length
            yield index, chunk
        descriptor = self._files.open(path)
        try:
            self._files.truncate(descriptor, end)
        finally:
            os.close(descriptor)

    def add_incoming(self, index: int, chunk: bytes) -> None:
        """Write a verified chunk, and sync it. Raises `OSError`."""
        path = self._root / _INCOMING / "chunks"
        is_first = not path.exists()
        descriptor = self._files.create(path, PRIVATE_MODE) if is_first else self._files.open(path)
        try:
            self._files.write(descriptor, _framed(index, chunk), os.fstat(descriptor).st_size)
            self._files.sync(descriptor)
        finally:
            os.close(descriptor)
        if is_first:
            self._files.sync_folder(path.parent)

    def ordered_incoming(self) -> Iterator[bytes]:
        """Yield all chunks, sorted by index. Raises `StoreDamaged` if one is damaged."""
        path = self._root / _INCOMING / "chunks"
        frames = dict(_frames(path)) if path.is_file() else {}
        for index in sorted(frames):
            yield _chunk(path, frames[index])

    def keep_incoming(self, height: Height) -> None:
        """Keep the fetched snapshot, which is now installed, in order to serve it to others. Raises `OSError`."""
        self._finish(self._root / _INCOMING, height)

    def drop_incoming(self) -> None:
        """Delete the snapshot that is being fetched."""
        self._files.remove_folder(self._root / _INCOMING)

    def _finish(self, folder: Path, height: Height) -> None:
        self._files.sync_folder(folder)
        self._delete(height)
        self._files.rename(folder, self._root / str(height))
        self._files.sync_folder(self._root)
        for old in self.heights()[:-SNAPSHOTS_MAX]:
            self._delete(old)

    def _delete(self, height: Height) -> None:
        """Rename the folder before deleting it, so that a partly deleted one is never taken for a snapshot."""
        self._frames.pop(height, None)
        folder, doomed = self._root / str(height), self._root / _DOOMED
        if folder.exists():
            self._files.remove_folder(doomed)
            self._files.rename(folder, doomed)
            self._files.sync_folder(self._root)
            self._files.remove_folder(doomed)


def _framed(index: int, chunk: bytes) -> bytes:
    return _FRAME.pack(index, len(chunk), zlib.crc32(chunk)) + chunk


def _make(folder: Path, reader: SqliteReader, height: Height, cancelled: Callable[[], bool], files: Files) -> bool:
    """Write chunks and head. Returns False if cancelled."""
    certified, receipts = reader.block(height), reader.receipts(height)
    assert certified is not None, "the latest block is stored"
    assert receipts is not None, "the latest block's receipts are stored"
    parts: list[Subtree] = []
    descriptor, end = files.create(folder / "chunks", PRIVATE_MODE), 0
    try:
        for index, (part, chunk) in enumerate(state_chunks(folder / "sorted.sqlite", reader, files)):
            if cancelled():
                return False
            parts.append(part)
            framed = _framed(index, chunk)
            files.write(descriptor, framed, end)
            end += len(framed)
        files.sync(descriptor)
    finally:
        os.close(descriptor)
    if upper_nodes(parts)[0] != certified.block.header.state_root:
        raise StoreDamaged(
            Message.of(
                "the state in the database does not match the state root of block {height}: run "
                "`{lepton chain verify}`, then `{lepton chain repair}`",
                height=height,
            )
        )
    path = build_path(system.set_history(reader), reader.certified_header, height)
    head = SnapshotHead(path, certified, receipts, tuple(parts))
    os.close(replace_atomically(folder / "head", encode(head), mode=PRIVATE_MODE, files=files))
    return True


def state_chunks(scratch: Path, reader: SqliteReader, files: Files = OS_FILES) -> Iterator[tuple[Subtree, bytes]]:
    """Divide the state into the parts and chunks of a snapshot, in the order of its tree.

    Sorts the state in a temporary database in the file `scratch`, so that only one chunk is in memory at a time. Raises
    `StoreError`.
    """
    files.remove(scratch)
    table = sqlite3.connect(scratch, isolation_level=None)
    try:
        table.execute("PRAGMA journal_mode = OFF")
        table.execute("PRAGMA synchronous = OFF")
        table.execute("CREATE TABLE entries (hash BLOB PRIMARY KEY, key BLOB, value BLOB) WITHOUT ROWID")
        sizes = _fill(table, reader)

        def measure(prefix: int, depth: int) -> tuple[int, int]:
            query = "SELECT count(*), sum(length(key) + length(value) + ?) FROM entries WHERE hash BETWEEN ? AND ?"
            count, size = table.execute(query, (ENTRY_BYTES, *key_range(prefix, depth))).fetchone()
            return count, size or 0

        for prefix, depth in sizes.cuts(measure):
            query = "SELECT key, value FROM entries WHERE hash BETWEEN ? AND ? ORDER BY hash"
            entries = table.execute(query, key_range(prefix, depth)).fetchall()
            chunk = encode_chunk(entries)
            if len(chunk) > CHUNK_BYTES_MAX:
                raise StoreError(f"a part of the state has {len(chunk)} bytes; the snapshot limit is {CHUNK_BYTES_MAX}")
            yield Subtree(prefix, depth, subtree(prefix, depth, hashed(entries)).root), chunk
    except sqlite3.Error as error:
        raise StoreError(f"cannot sort the state in {scratch} ({error}): check the disk's space") from error
    finally:
        table.close()
        files.remove(scratch)


def _fill(table: sqlite3.Connection, reader: SqliteReader) -> Sizes:
    sizes = Sizes()
    rows: list[tuple[bytes, bytes, bytes]] = []
    table.execute("BEGIN")
    for key, value in reader.stored_state():
        hashed = key_hash(key)
        sizes.add(hashed, key, value)
        rows.append((hashed, key, value))
        if len(rows) >= ROWS_AT_ONCE:
            table.executemany("INSERT INTO entries VALUES (?, ?, ?)", rows)
            rows.clear()
    table.executemany("INSERT INTO entries VALUES (?, ?, ?)", rows)
    table.execute("COMMIT")
    return sizes


def _read(path: Path) -> bytes | None:
    try:
        with path.open("rb") as file:
            return file.read(HEAD_BYTES_MAX)
    except FileNotFoundError:
        return None


def _frames(path: Path) -> Iterator[tuple[int, _Frame]]:
    """Yield (index, position) of each complete chunk. If an index occurs twice, the last one counts."""
    size = path.stat().st_size
    with path.open("rb") as file:
        at = 0
        while at + _FRAME.size <= size:
            file.seek(at)
            index, length, _ = _FRAME.unpack(file.read(_FRAME.size))
            start = at + _FRAME.size
            if start + length > size:
                return
            yield index, _Frame(start, length)
            at = start + length


def _chunk(path: Path, frame: _Frame) -> bytes:
    with path.open("rb") as file:
        file.seek(frame.at - _FRAME.size)
        _, _, checksum = _FRAME.unpack(file.read(_FRAME.size))
        chunk = file.read(frame.length)
    if zlib.crc32(chunk) != checksum:
        raise StoreDamaged(f"a chunk in {path} is damaged: delete the folder and it will be recreated")
    return chunk
