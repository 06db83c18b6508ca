"""A file identified by its SHA-256 digest."""

import asyncio
import hashlib
from typing import Any

from node.base.ports import BadChunk
from node.base.types import Digest
from node.engine.exchange.requests import PIECE_BYTES


class File:
    """A `Piece` with a single chunk, because only the whole file can be verified."""

    def __init__(self, request: Any, digest: Digest, bytes_max: int) -> None:
        self.missing = () if digest == hashlib.sha256().digest() else (0,)
        """An empty file needs no download."""
        self._request = request
        self._digest = digest
        self._bytes_max = bytes_max
        self._parts: list[bytes] = []
        self._size = 0
        self._hash = hashlib.sha256()

    @property
    def content(self) -> bytes:
        """The file's content, once the download is complete."""
        return b"".join(self._parts)

    def request(self, start: int, stop: int) -> Any:
        """Discard partial content: each request starts from the beginning."""
        self._parts, self._size, self._hash = [], 0, hashlib.sha256()
        return self._request

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        self._size += len(message)
        if self._size > self._bytes_max:
            raise BadChunk(f"the file is larger than {self._bytes_max} bytes")
        self._parts.append(bytes(message))
        await asyncio.to_thread(self._hash.update, message)
        is_complete = self._hash.digest() == self._digest
        if not is_complete and self._size % PIECE_BYTES:
            # Only the last message may be shorter.
            raise BadChunk("the file does not match its digest")
        return is_complete
