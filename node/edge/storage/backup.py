"""Reads and writes chain exports: one file with every block, or with a state snapshot and its trust path.

The file holds a tag, the chain id and a sequence of frames (kind, length, CRC-32, content). A frame contains a block
with its certificate, a snapshot head, a snapshot chunk, or the frame count, which marks the end. This module only
checks that the file is complete and belongs to this chain; `node.ledger` verifies the contents.
"""

import enum
import struct
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

from node.base.atomic_files import atomic_write
from node.base.codec import decode, encode
from node.base.machine import sync_file
from node.base.types import CertifiedBlock, Digest, Height
from node.edge.storage.errors import FileDamaged, FileMissing, NotGenuine
from node.edge.storage.files import PUBLIC_MODE, sync_folder
from node.edge.storage.formats import check_tag
from node.edge.storage.reader import SqliteReader
from node.edge.storage.snapshots import state_chunks
from node.ledger import system
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.light_client import build_path
from node.ledger.snapshot import SnapshotHead, Subtree

_TAG = b"lepton chain 1\n"
_FRAME = struct.Struct(">BII")
CONTENT_BYTES_MAX = 128 << 20
"""The maximum length of a frame's content."""


class FrameKind(enum.IntEnum):
    """What a frame contains."""

    BLOCK = 1
    HEAD = 2
    CHUNK = 3
    END = 9


def write_backup(
    path: Path, reader: SqliteReader, chain: Digest, progress: Callable[[int, int], None] = lambda done, of: None
) -> Height:
    """Export the chain that the frozen reader sees, and return its height. Raises `FileExistsError`, `OSError`.

    Writes every block if all are available. Writes a snapshot of the latest state instead if old blocks were pruned, or
    if the CEL version has changed, since no single installation could then replay every block.
    """
    if path.exists():
        raise FileExistsError(f"{path} already exists: choose another name")
    count = 0
    with atomic_write(path, mode=PUBLIC_MODE) as file:
        file.write(_TAG + chain)
        for kind, content in _contents(Path(file.name), reader, progress):
            file.write(_FRAME.pack(kind, len(content), zlib.crc32(content)) + content)
            count += 1
        content = count.to_bytes(8, "big")
        file.write(_FRAME.pack(FrameKind.END, len(content), zlib.crc32(content)) + content)
        file.flush()
        sync_file(file.fileno())
    sync_folder(path.parent)
    return reader.height()


def read_backup(path: Path, chain: Digest) -> Iterator[tuple[FrameKind, bytes]]:
    """Yield the frames in order. Raises `FileMissing`, `FileDamaged`, and `NotGenuine` for another chain's file."""
    try:
        file = path.open("rb")
    except OSError as error:
        raise FileMissing(f"cannot read {path} ({error.strerror}): check that it exists and is readable") from error
    with file:
        head = file.read(len(_TAG) + 32)
        check_tag(path, head, _TAG)
        if not head.startswith(_TAG) or len(head) < len(_TAG) + 32:
            raise FileDamaged(f"{path} is not a chain export")
        if head[len(_TAG) :] != chain:
            raise NotGenuine(f"{path} holds the chain of another genesis file")
        count = 0
        while True:
            kind, content = _read_frame(path, count, file.read(_FRAME.size), file.read)
            if kind is FrameKind.END:
                if content != count.to_bytes(8, "big") or file.read(1):
                    raise FileDamaged(f"{path} is damaged at its end: the end marker does not match its {count} frames")
                return
            yield kind, content
            count += 1


def _read_frame(path: Path, count: int, start: bytes, read: Callable[[int], bytes]) -> tuple[FrameKind, bytes]:
    where = f"{path} is damaged or truncated after {count} frames (in a full export, after height {count})"
    if len(start) < _FRAME.size:
        raise FileDamaged(where)
    kind, length, checksum = _FRAME.unpack(start)
    content = read(length) if length <= CONTENT_BYTES_MAX else b""
    if kind not in set(FrameKind) or len(content) != length or zlib.crc32(content) != checksum:
        raise FileDamaged(where)
    return FrameKind(kind), content


def _contents(
    draft: Path, reader: SqliteReader, progress: Callable[[int, int], None]
) -> Iterator[tuple[FrameKind, bytes]]:
    height = reader.height()
    if reader.base() > 1 or _has_changed_cel_version(reader, height):
        yield from _snapshot_frames(draft, reader)
        return
    for at in range(1, height + 1):
        certified = reader.block(Height(at))
        assert certified is not None, "a chain has all blocks from its base on"
        yield FrameKind.BLOCK, encode(certified)
        progress(at, height)


def _has_changed_cel_version(reader: SqliteReader, height: Height) -> bool:
    """Whether more than one version of CEL has evaluated contracts up to this height."""
    first = system.parameters(reader).cel_version
    adopted = membership.cel_coming(view(reader, membership.NAME), Height(0))
    return any(version != first for since, version in adopted if since <= height)


def snapshot_head(reader: SqliteReader, parts: tuple[Subtree, ...]) -> SnapshotHead:
    """The head of a snapshot with these parts at the latest block that the frozen reader sees."""
    height = reader.height()
    certified, receipts = reader.block(height), reader.receipts(height)
    assert certified is not None, "the latest block is stored"
    assert receipts is not None, "the latest block's receipts are stored"
    path = build_path(system.set_history(reader), reader.certified_header, height)
    return SnapshotHead(path, certified, receipts, parts)


def _snapshot_frames(draft: Path, reader: SqliteReader) -> Iterator[tuple[FrameKind, bytes]]:
    scratch = draft.with_name(draft.name + ".sorted")
    # The head comes first and lists every part. Split the state twice, so that it need not fit in memory.
    parts = tuple(part for part, _ in state_chunks(scratch, reader))
    yield FrameKind.HEAD, encode(snapshot_head(reader, parts))
    for _, chunk in state_chunks(scratch, reader):
        yield FrameKind.CHUNK, chunk


def backup_block(content: bytes) -> CertifiedBlock:
    """Decode a frame that contains a block. Raises `DecodeError`."""
    return decode(CertifiedBlock, content)
