"""A file identified by its SHA-256 digest."""

import asyncio
import hashlib
import io
from collections.abc import Callable
from typing import Any, NoReturn

from node.base.ports import BadChunk, LinkError
from node.base.types import Digest
from node.engine.exchange.requests import PIECE_BYTES


class File:
    """A `Piece` with a single chunk, because only the whole file can be verified.

    If a resumed download is corrupt, nobody can tell which source is at fault. It is then repeated without resuming.
    """

    def __init__(
        self, request: Any, digest: Digest, bytes_max: int, request_from: Callable[[int], Any] | None = None
    ) -> None:
        """`request_from` makes the request for the rest of the file from an offset. Without it, nothing is resumed.

        For an offset at or past the end, the server must send one byte.
        """
        self.missing = () if digest == hashlib.sha256().digest() else (0,)
        """An empty file needs no download."""
        self.request_of_all = request
        self._request_from = request_from
        self._digest = digest
        self._bytes_max = bytes_max
        self._content, self._hash, self._is_resumed = io.BytesIO(), hashlib.sha256(), False

    @property
    def content(self) -> bytes:
        """The file's content, once the download is complete."""
        return self._content.getvalue()

    def request(self, start: int, stop: int) -> Any:
        if self._request_from is not None and self._content.tell() and self._hash.digest() != self._digest:
            self._is_resumed = True
            return self._request_from(self._content.tell())
        self._discard()
        return self.request_of_all

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        if self._content.tell() + len(message) > self._bytes_max:
            self._reject(f"the file is larger than {self._bytes_max} bytes")
        # A cancellation must leave the hash and the content in step.
        state = self._hash.copy()
        await asyncio.to_thread(state.update, message)
        self._hash = state
        self._content.write(message)
        is_complete = state.digest() == self._digest
        if not is_complete and self._content.tell() % PIECE_BYTES:
            # Only the last message may be shorter.
            self._reject("the file does not match its digest")
        return is_complete

    def _discard(self) -> None:
        self._content, self._hash, self._is_resumed = io.BytesIO(), hashlib.sha256(), False

    def _reject(self, reason: str) -> NoReturn:
        is_resumed = self._is_resumed
        self._discard()
        if not is_resumed:
            raise BadChunk(reason)
        self._request_from = None
        raise LinkError(f"{reason}, after the download was resumed")
