"""A seekable reader for encrypted files, so that formats such as Parquet can be read without a decrypted copy."""

import io
from collections import OrderedDict
from collections.abc import Callable
from typing import Any

CACHED_CHUNKS = 8
"""Size of the LRU cache of decrypted chunks."""


class ChunkReader(io.RawIOBase):
    """Reads a file that is divided into chunks of equal size; only the last may be smaller."""

    def __init__(self, chunk: Callable[[int], bytes], chunk_bytes: int, size_bytes: int) -> None:
        """`chunk(index)` returns a decrypted chunk, counting from 0. Its errors propagate."""
        self._chunk = chunk
        self._chunk_bytes = chunk_bytes
        self._size = size_bytes
        self._at = 0
        self._cache: OrderedDict[int, bytes] = OrderedDict()

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._at

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        """Change the position, which may be after the end."""
        base = {io.SEEK_SET: 0, io.SEEK_CUR: self._at, io.SEEK_END: self._size}[whence]
        self._at = max(0, base + offset)
        return self._at

    def readinto(self, buffer: Any, /) -> int:
        """Read at most up to the end of the current chunk. Returns 0 at the end of the file."""
        view = memoryview(buffer).cast("B")
        if self._at >= self._size or not view:
            return 0
        index, inside = divmod(self._at, self._chunk_bytes)
        part = self._cached_chunk(index)[inside : inside + len(view)]
        view[: len(part)] = part
        self._at += len(part)
        return len(part)

    def _cached_chunk(self, index: int) -> bytes:
        if index not in self._cache:
            self._cache[index] = self._chunk(index)
            while len(self._cache) > CACHED_CHUNKS:
                self._cache.popitem(last=False)
        self._cache.move_to_end(index)
        return self._cache[index]
