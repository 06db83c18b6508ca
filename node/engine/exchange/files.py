"""A file identified by its SHA-256 digest."""

import asyncio
import errno
import hashlib
import io
import os
import tempfile
import threading
import weakref
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any, NoReturn

from node.base.buffers.mapped import view_of
from node.base.buffers.storage import stays_on_disk
from node.base.buffers.views import Buffer
from node.base.free_space import require_space
from node.base.ports import BadChunk, LinkError
from node.base.types import Digest
from node.engine.exchange.requests import PIECE_BYTES


class _InMemory:
    def __init__(self) -> None:
        self._file = io.BytesIO()

    async def write(self, offset: int, message: Buffer) -> None:
        self._file.seek(offset)
        self._file.write(message)

    def view(self) -> Buffer:
        return self._file.getvalue()


class _OnDisk:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._file: IO[bytes] | None = None
        self._lock = threading.Lock()
        self._writes = 0

    async def write(self, offset: int, message: Buffer) -> None:
        self._writes += 1
        number = self._writes

        def write_if_latest() -> None:
            with self._lock:
                # A cancelled write must not land after the one that replaces it.
                if number == self._writes:
                    self._write(offset, message)

        await asyncio.to_thread(write_if_latest)

    def view(self) -> Buffer:
        return b"" if self._file is None else view_of(self._file)

    def _write(self, offset: int, message: Buffer) -> None:
        if self._file is None:
            self._file = tempfile.TemporaryFile(dir=self._folder, buffering=0)  # noqa: SIM115 closed with this object
            weakref.finalize(self, self._file.close)
        if os.pwrite(self._file.fileno(), message, offset) != len(message):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        # A cancelled write may have been longer.
        self._file.truncate(offset + len(message))


class File:
    """A `Piece` with a single chunk, because only the whole file can be verified.

    If a resumed download is corrupt, nobody can tell which source is at fault. It is then repeated without resuming.
    """

    _content: _InMemory | _OnDisk
    _hash: hashlib._Hash
    _size: int

    def __init__(
        self,
        request: Any,
        digest: Digest,
        bytes_max: int,
        request_from: Callable[[int], Any] | None = None,
        folder: Path | None = None,
    ) -> None:
        """`request_from` makes the request for the rest of the file from an offset. Without it, nothing is resumed.

        For an offset at or past the end, the server must send one byte. `folder` is where the file will be stored.
        The download raises `NoSpace` if it doesn't fit there, and a large model goes to a nameless file there.
        """
        self.missing = () if digest == hashlib.sha256().digest() else (0,)
        """An empty file needs no download."""
        self.request_of_all = request
        self._request_from = request_from
        self._digest = digest
        self._bytes_max = bytes_max
        self._folder = folder
        self._discard()

    @property
    def content(self) -> bytes:
        """The file's content, once the download is complete."""
        return bytes(self.view)

    @property
    def view(self) -> Buffer:
        """Like `content`, but a large model stays on the disk. Raises `OSError`."""
        return self._content.view()

    def request(self, start: int, stop: int) -> Any:
        if self._request_from is not None and self._size and self._hash.digest() != self._digest:
            self._is_resumed = True
            return self._request_from(self._size)
        self._discard()
        return self.request_of_all

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        if self._size + len(message) > self._bytes_max:
            self._reject(f"the file is larger than {self._bytes_max} bytes")
        # A cancellation must leave the hash and the content in step.
        state = self._hash.copy()
        await asyncio.to_thread(self._admit, state, message)
        await self._content.write(self._size, message)
        self._hash = state
        self._size += len(message)
        is_complete = state.digest() == self._digest
        if not is_complete and self._size % PIECE_BYTES:
            # Only the last message may be shorter.
            self._reject("the file does not match its digest")
        return is_complete

    def _admit(self, state: hashlib._Hash, message: bytes | memoryview) -> None:
        """Hash a message if there is space to store the file so far. Blocking."""
        if self._folder is not None:
            # A nameless file is copied when it is stored, so its size counts again too.
            require_space(self._folder, self._size + len(message))
        state.update(message)

    def _discard(self) -> None:
        if self._folder is not None and stays_on_disk(self._bytes_max):
            self._content = _OnDisk(self._folder)
        else:
            self._content = _InMemory()
        self._hash = hashlib.sha256()
        self._size = 0
        self._is_resumed = False

    def _reject(self, reason: str) -> NoReturn:
        is_resumed = self._is_resumed
        self._discard()
        if not is_resumed:
            raise BadChunk(reason)
        self._request_from = None
        raise LinkError(f"{reason}, after the download was resumed")
