"""The vote log: a write-ahead log of what this member signs at heights that are not yet final.

The file holds a header (a tag and the chain id), a frame with the member's `Silence` (the height below which it must
not sign), and one frame per `append`.

A frame is a marker, the length and CRC-32 of its content, and the content. Each frame is synced before `append`
returns, so only the last frame can be torn by a crash. Its votes were never sent, so it is dropped. Any other damage is
an error, because votes that were sent would be missing.

Frames of final heights stay until the file is large enough to compact. This saves syncs, and the log always shows the
highest height signed, even if the ledger is lost.

The open file is locked, because two daemons with the same keys would double-sign. A missing log can also be opened: its
`silence` is None, nothing can be appended, and `keep_silent` creates it.
"""

import asyncio
import os
import struct
import zlib
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Self

from node.base.codec import DecodeError, decode, encode
from node.base.extras import optional_imports
from node.base.ports import Silence
from node.base.shielding import shielded
from node.base.types import GENESIS_HEIGHT, Digest, Height
from node.edge.storage.errors import StoreBusy, StoreDamaged, StoreError, StoreForeign, cannot_write
from node.edge.storage.files import OS_FILES, PRIVATE_MODE, Files, replace_atomically
from node.edge.storage.formats import check_tag

with optional_imports("fcntl"):
    import fcntl

_TAG = b"lepton votes 3\n"
_HEAD_BYTES = len(_TAG) + 32
_MARK = b"\xf5vl\n"
_FRAME = struct.Struct(">4sII")
COMPACT_BYTES = 4 << 20
"""The log is compacted if it exceeds this size when a height becomes final."""
PREALLOCATE_BYTES = 256 << 10
"""The file is preallocated with zeros in steps of this size. A sync is faster if the length is unchanged, because no
file system metadata needs updating.
"""
_NO_FILE = -1
_SILENCE_FRAME_BYTES_MAX = 256


@dataclass(frozen=True, slots=True)
class _Batch:
    """What one `append` wrote."""

    height: Height
    entries: tuple[bytes, ...]


@dataclass(slots=True)
class _Content:
    """The contents of the file: the silence, and what was signed for the highest height."""

    silence: Silence | None = None
    height: Height = GENESIS_HEIGHT
    """The highest height for which something was signed; 0 if there is none."""
    start: int = 0
    """The offset at which the frames of that height begin."""
    size: int = 0
    """The offset at which the last complete frame ends."""
    entries: list[bytes] = field(default_factory=list)
    """The entries for the highest height."""

    def take(self, height: Height, entries: Sequence[bytes], end: int) -> None:
        """Add a batch whose frame ends at offset `end`."""
        if height > self.height:
            self.height, self.start, self.entries = height, self.size, []
        self.entries.extend(entries)
        self.size = end


class FileVoteLog:
    """Implements the `VoteLog` interface. Create it with `open`."""

    def __init__(self, path: Path, chain: Digest, descriptor: int, content: _Content, files: Files) -> None:
        self._path = path
        self._chain = chain
        self._descriptor = descriptor
        self._content = content
        self._allocated = content.size
        """The length of the file, including zeros at its end."""
        self._files = files
        self._entries = content.entries
        # Not the event loop's thread pool, where votes would wait for long-running work.
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="vote-log")
        self._broken = False

    @classmethod
    def create(cls, path: Path, chain: Digest, files: Files = OS_FILES, *, signed: Height = GENESIS_HEIGHT) -> None:
        """Create an empty log, for a member that has signed nothing above the final block `signed`.

        Raises `StoreError` if there is one: replacing it would lose what was signed.
        """
        if path.exists():
            raise StoreError(f"{path} already exists: a vote log is created only once, when the member joins the chain")
        os.close(replace_atomically(path, _head(chain, Silence(signed)), mode=PRIVATE_MODE, files=files))

    @classmethod
    def open(cls, path: Path, chain: Digest, files: Files = OS_FILES) -> Self:
        """Read and lock the log. If it is missing, `silence` is None.

        Raises `StoreBusy`, `StoreForeign` for another chain's log, `NewerFormat` and `StoreDamaged`.
        """
        try:
            descriptor = files.open(path)
        except FileNotFoundError:
            return cls(path, chain, _NO_FILE, _Content(), files)
        try:
            _lock(path, descriptor)
            content = _parse(path, _read(path, descriptor, chain))
            # Remove an incomplete frame. After the next append it would look like damage.
            files.truncate(descriptor, content.size)
            log = cls(path, chain, descriptor, content, files)
            descriptor = _NO_FILE
            return log
        finally:
            if descriptor != _NO_FILE:
                os.close(descriptor)

    @property
    def silence(self) -> Silence | None:
        """The height below which this member must not sign; None if the log is missing."""
        kept = self._content.silence
        # If the ledger is older than the log, this member has signed heights whose entries are no longer here.
        return None if kept is None else replace(kept, until=max(kept.until, self._content.height))

    def entries(self) -> list[bytes]:
        """The entries for the highest height when the log was opened, in the order of writing."""
        return list(self._entries)

    async def append(self, height: Height, entries: Sequence[bytes]) -> None:
        """Write and sync the entries. Raises `StoreError`; then none of them may be sent."""
        assert self._content.silence is not None, "a member whose vote log is missing signs nothing"
        batch = _Batch(height, tuple(entries))
        await self._in_thread(lambda: self._append(batch))

    async def forget(self, height: Height) -> None:
        """The height is final, so entries up to it may be deleted. Raises `StoreError`."""
        content = self._content
        if content.silence is not None and content.height <= height and content.size > COMPACT_BYTES:
            await self.keep_silent(replace(content.silence, until=max(content.silence.until, Height(height + 1))))

    async def keep_silent(self, silence: Silence) -> None:
        """Replace the log by one with this silence. Entries at or above its height stay. Raises `StoreError`."""
        await self._in_thread(lambda: self._replace(silence))

    async def put_aside(self) -> None:
        """Rename the file to `votes.log.old`, and continue as if it was missing. Raises `StoreError`."""
        await self._in_thread(self._put_aside)

    async def close(self) -> None:
        """Wait for writes, then close and unlock the file."""
        await self._in_thread(self._close)
        self._thread.shutdown()

    async def _in_thread(self, work: Callable[[], None]) -> None:
        """Run `work` on the log's thread, after earlier work. It is completed even if the caller is cancelled."""
        await shielded(asyncio.get_running_loop().run_in_executor(self._thread, work))

    def _append(self, batch: _Batch) -> None:
        if self._broken:
            raise StoreError(f"an earlier write to {self._path} failed: fix the disk, then restart the member")
        frame, size = _frame(encode(batch)), self._content.size
        end = size + len(frame)
        allocated = self._allocated if end <= self._allocated else end + PREALLOCATE_BYTES
        try:
            self._files.write(
                self._descriptor, frame if allocated == self._allocated else frame.ljust(allocated - size, b"\0"), size
            )
            self._files.sync(self._descriptor)
        except OSError as error:
            # After a failed sync it is unknown what is on the disk, until the file is read again.
            self._broken = True
            raise cannot_write(self._path, error) from error
        # Entries of this run are never read again, so do not keep them.
        self._content.take(batch.height, (), end)
        self._allocated = allocated

    def _replace(self, silence: Silence) -> None:
        old, head = self._content, _head(self._chain, silence)
        kept = b""
        if self._descriptor != _NO_FILE and old.height >= silence.until:
            kept = os.pread(self._descriptor, old.size - old.start, old.start)
        try:
            # Lock the new file before the rename, so that no other daemon can open it.
            descriptor = replace_atomically(
                self._path, head + kept, mode=PRIVATE_MODE, prepare=_lock, files=self._files
            )
        except OSError as error:
            # The rename may have happened, in which case later writes to the old file would be lost.
            self._broken = True
            raise cannot_write(self._path, error) from error
        self._close()
        self._descriptor = descriptor
        height = old.height if kept else Height(0)
        self._content = _Content(silence, height, len(head), len(head) + len(kept))
        self._allocated = self._content.size

    def _put_aside(self) -> None:
        try:
            self._files.rename(self._path, self._path.with_name(f"{self._path.name}.old"))
            self._files.sync_folder(self._path.parent)
        except OSError as error:
            self._broken = True
            raise cannot_write(self._path, error) from error
        self._close()
        self._descriptor, self._content = _NO_FILE, _Content()

    def _close(self) -> None:
        if self._descriptor != _NO_FILE:
            os.close(self._descriptor)


def check_vote_log_format(path: Path) -> None:
    """Raise `NewerFormat` if a newer release wrote the log, which may be in use. Raises `OSError`."""
    with path.open("rb") as file:
        check_tag(path, file.read(_HEAD_BYTES), _TAG)


def read_silence(path: Path) -> Silence | None:
    """The stored silence of a log that may be in use; None if it is missing. Raises `OSError`, as `StoreDamaged`."""
    try:
        with path.open("rb") as file:
            start = file.read(_HEAD_BYTES + _SILENCE_FRAME_BYTES_MAX)
    except FileNotFoundError:
        return None
    try:
        return decode(Silence, _frame_at(start, _HEAD_BYTES) or b"")
    except DecodeError as error:
        raise StoreDamaged(f"{path} has a damaged header: {_ADVICE}") from error


def verify_vote_log(path: Path, chain: Digest) -> None:
    """Read a log that may be in use. Raises `OSError`, such as `StoreDamaged`."""
    with path.open("rb") as file:
        try:
            _parse(path, _read(path, file.fileno(), chain))
        except StoreDamaged:
            # A read that overlaps two appends can see the second one without the first.
            os.lseek(file.fileno(), 0, os.SEEK_SET)
            _parse(path, _read(path, file.fileno(), chain))


def _lock(path: Path, descriptor: int) -> None:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        raise StoreBusy(f"{path} is in use by another daemon of this member: stop it first") from error


def _read(path: Path, descriptor: int, chain: Digest) -> bytes:
    """Read the file. Raises `StoreDamaged` or `StoreForeign` if its head is wrong."""
    with open(descriptor, "rb", closefd=False) as file:
        content = file.read()
    check_tag(path, content, _TAG)
    if not content.startswith(_TAG) or len(content) < _HEAD_BYTES:
        raise StoreDamaged(f"{path} is not a vote log: {_ADVICE}")
    if content[len(_TAG) : _HEAD_BYTES] != chain:
        raise StoreForeign(f"{path} is the vote log of another chain: use one folder per network")
    return content


def _head(chain: Digest, silence: Silence) -> bytes:
    return _TAG + chain + _frame(encode(silence))


def _frame(content: bytes) -> bytes:
    return _FRAME.pack(_MARK, len(content), zlib.crc32(content)) + content


def _parse(path: Path, data: bytes) -> _Content:
    """Parse the file. Raises `StoreDamaged`."""
    first = _frame_at(data, _HEAD_BYTES)
    if first is None:
        raise StoreDamaged(f"{path} has a damaged header: {_ADVICE}")
    try:
        at = _HEAD_BYTES + _FRAME.size + len(first)
        content = _Content(decode(Silence, first), Height(0), at, at)
        while (batch := _frame_at(data, content.size)) is not None:
            decoded = decode(_Batch, batch)
            content.take(decoded.height, decoded.entries, content.size + _FRAME.size + len(batch))
    except DecodeError as error:
        raise StoreDamaged(f"{path} has an invalid frame: {_ADVICE}") from error
    later = data.find(_MARK, content.size)
    while later >= 0:
        if later > content.size and _frame_at(data, later) is not None:
            raise StoreDamaged(f"{path} is damaged at byte {content.size}, before intact votes: {_ADVICE}")
        later = data.find(_MARK, later + 1)
    return content


def _frame_at(content: bytes, at: int) -> bytes | None:
    """The content of the frame at this offset; None if there is no complete frame."""
    if at + _FRAME.size > len(content):
        return None
    mark, length, checksum = _FRAME.unpack_from(content, at)
    start = at + _FRAME.size
    # An incomplete frame may have its mark, but zeros for length and checksum. No frame is written without content.
    if mark != _MARK or length == 0 or start + length > len(content):
        return None
    batch = content[start : start + length]
    return batch if zlib.crc32(batch) == checksum else None


_ADVICE = "move the file away and start the member: it will not vote until that is safe"
