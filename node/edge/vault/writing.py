"""Encrypts and stores the chunks of a new version, on several threads."""

import hashlib
import hmac
import json
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

from node.base.extras import optional_imports
from node.base.types import Digest
from node.edge.vault.backends import ChunkStorage
from node.edge.vault.chunks import MANIFEST_BYTES_MAX, ChunkBuffer, ChunkPosition, chunk_digest, seal_chunk
from node.edge.vault.errors import VaultError
from node.edge.vault.journal import ChunkJournal
from node.edge.vault.sources import SourceFile
from node.edge.vault.streams import Content

with optional_imports("cryptography"):
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

WORKERS = 4
"""Number of threads. Encryption and writes release the GIL, so they run in parallel."""
IN_FLIGHT_MAX = 2 * WORKERS
"""How many chunks are in memory at a time."""

Progress = Callable[[int], None]
"""Called repeatedly with the number of bytes processed since the last call."""


@dataclass(frozen=True, slots=True)
class _Stored:
    """A stored chunk."""

    digest: Digest
    sealed_bytes: int
    keyed: bytes
    """The keyed hash of its unencrypted data."""


class VersionWriter:
    """Writes the chunks of one version."""

    def __init__(
        self,
        key: AESGCM,
        secret: bytes,
        data: str,
        id_: bytes,
        chunks: ChunkStorage,
        journal: ChunkJournal | None,
        *,
        compresses: bool,
    ) -> None:
        """`secret` is the key of the fingerprint. `journal`, if there is one, lists each chunk before it is stored."""
        self.data = data
        self.digests: list[Digest] = []
        self.sealed_bytes = 0
        self._key = key
        self._secret = secret
        self._pieces = hmac.new(secret, digestmod="sha256")
        self._id = id_
        self._chunks = chunks
        self._journal = journal
        self._free = [ChunkBuffer(compresses=compresses) for _ in range(IN_FLIGHT_MAX)]
        self._in_flight: deque[tuple[ChunkBuffer, Future[_Stored]]] = deque()

    def write(self, source: Content, progress: Progress) -> bytes:
        """Encrypt and store all the data. Returns its keyed hash."""
        with ThreadPoolExecutor(WORKERS, thread_name_prefix="vault") as pool:
            try:
                left = source.plain_bytes
                for index, count in enumerate(source.read_into(self._next_buffer), start=1):
                    left -= count
                    self._submit(pool, index, left == 0, count)
                    progress(count)
                self._wait()
            except BaseException:
                self._chunks.cancel_retries()
                pool.shutdown(wait=False, cancel_futures=True)
                raise
        return self._fingerprint(source.kind)

    def finish(self, files: tuple[SourceFile, ...]) -> None:
        """Store the list of files as chunk 0, after all other chunks, and sync everything."""
        content = json.dumps([[file.path, file.size_bytes] for file in files], ensure_ascii=False).encode()
        if len(content) > MANIFEST_BYTES_MAX:
            raise VaultError(
                f"the manifest has {len(content)} bytes (limit {MANIFEST_BYTES_MAX}): use fewer, larger files"
            )
        sealed = seal_chunk(self._key, self._position(0, False), content)
        self.digests.insert(0, self._store(sealed))
        self.sealed_bytes += len(sealed)
        self._chunks.settle(self.digests)

    def undo(self) -> None:
        """Delete the stored chunks, as far as possible."""
        for _, future in self._in_flight:
            if future.cancel() or future.exception() is not None:
                continue
            self.digests.append(future.result().digest)
        # Ignore cleanup errors: if the storage has failed, the original error is more useful.
        with suppress(OSError):
            for digest in self.digests:
                self._chunks.delete(digest)

    def _next_buffer(self) -> memoryview:
        """Return a buffer for the next chunk, waiting if all are in use."""
        if not self._free:
            self._collect()
        return self._free[-1].room

    def _submit(self, pool: ThreadPoolExecutor, index: int, last: bool, count: int) -> None:
        """Encrypt and store, on a thread, the `count` bytes that were read into the last `_next_buffer`."""
        buffer = self._free.pop()
        self._in_flight.append((buffer, pool.submit(self._encrypt_and_store, buffer, index, last, count)))

    def _wait(self) -> None:
        """Wait until all chunks are stored."""
        while self._in_flight:
            self._collect()

    def _fingerprint(self, kind: str) -> bytes:
        """The keyed hash over the keyed hashes of all chunks."""
        return hmac.new(self._secret, kind.encode() + b"\x00" + self._pieces.digest(), "sha256").digest()

    def _encrypt_and_store(self, buffer: ChunkBuffer, index: int, last: bool, count: int) -> _Stored:
        # Hash here, not in the thread that reads the files, because it takes as long as all the rest.
        keyed = hmac.digest(self._secret, buffer.room[:count], _sha256)
        sealed = buffer.seal(self._key, self._position(index, last), count)
        return _Stored(self._store(sealed), len(sealed), keyed)

    def _store(self, sealed: bytes | memoryview) -> Digest:
        digest = chunk_digest(sealed)
        if self._journal is not None:
            self._journal.put(digest)
        self._chunks.put(digest, sealed)
        return digest

    def _position(self, index: int, last: bool) -> ChunkPosition:
        return ChunkPosition(self.data, self._id, index, last)

    def _collect(self) -> None:
        buffer, future = self._in_flight.popleft()
        stored = future.result()
        self._free.append(buffer)
        self.digests.append(stored.digest)
        self.sealed_bytes += stored.sealed_bytes
        self._pieces.update(stored.keyed)


def _sha256(content: bytes = b"") -> hashlib._Hash:
    # `hmac` releases the GIL with this wrapper, but not with `hashlib.sha256` itself or its name.
    return hashlib.sha256(content)
