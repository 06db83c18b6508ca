"""Compresses and encrypts the chunks of data sets.

Each version of a data set has its own AES-256-GCM key, and the nonce is the chunk's index. Nonces are never reused,
because a retried add also gets a new key. The associated data holds the data set, version, index and a last-chunk flag,
so chunks cannot be reordered, moved to another data set or truncated. Chunk 0 is the manifest (the list of files); the
data starts at chunk 1.
"""

import hashlib
from dataclasses import dataclass

from node.base.codec import encode
from node.base.crypto import merkle_root
from node.base.extras import optional_imports
from node.base.types import Digest

with optional_imports("zstandard"):
    import zstandard
with optional_imports("blake3"):
    from blake3 import blake3
with optional_imports("cryptography"):
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

CHUNK_BYTES = (2 << 20) - 4096 - 17
"""Plaintext bytes per chunk; the last chunk may be shorter. Chosen so that an encrypted chunk fits in one transport
frame, and an uncompressed one fills whole disk blocks.
"""
SEALED_BYTES_MAX = 2 << 20
MANIFEST_BYTES_MAX = 64 << 20
COMPRESSION_LEVEL = 1
"""The fastest level, so that compression keeps up with the disk."""
SAMPLE_BYTES = 32 << 10
"""Size of the trial sample from the middle of a chunk. If it doesn't compress, the chunk is stored uncompressed."""

_PLAIN, _ZSTANDARD = b"\x00", b"\x01"
_TAG_BYTES = 16


@dataclass(frozen=True, slots=True)
class ChunkPosition:
    """A chunk's position, authenticated as associated data."""

    data: str
    """`owner/name`."""
    version: bytes
    """Random bytes (16) that identify the version. Its number is not known yet when the chunks are encrypted."""
    index: int
    last: bool


class ChunkRefused(ValueError):
    """The bytes are not the expected chunk, or the key is wrong."""


class ChunkBuffer:
    """Reusable buffers for encrypting chunks. Allocating per chunk would take longer than encrypting."""

    def __init__(self, *, compresses: bool = True) -> None:
        self._body = memoryview(bytearray(len(_PLAIN) + CHUNK_BYTES))
        """The plaintext of an uncompressed chunk: a type byte, then the data."""
        self._body[: len(_PLAIN)] = _PLAIN
        self._sealed = memoryview(bytearray(SEALED_BYTES_MAX))
        self._compressor = zstandard.ZstdCompressor(level=COMPRESSION_LEVEL) if compresses else None

    @property
    def room(self) -> memoryview:
        """The buffer that the caller fills with data."""
        return self._body[len(_PLAIN) :]

    def seal(self, key: AESGCM, position: ChunkPosition, count: int) -> memoryview:
        """Encrypt the first `count` bytes of `room`. The result is overwritten by the next call."""
        packed = None if self._compressor is None else _compressed(self._compressor, self.room[:count])
        body = self._body[: len(_PLAIN) + count] if packed is None else _ZSTANDARD + packed
        sealed = self._sealed[: len(body) + _TAG_BYTES]
        key.encrypt_into(_nonce(position), body, _associated_data(position), sealed)
        return sealed


def seal_chunk(key: AESGCM, position: ChunkPosition, plain: bytes) -> bytes:
    """Compress the data if that makes it smaller, then encrypt it."""
    packed = _compressed(zstandard.ZstdCompressor(level=COMPRESSION_LEVEL), plain)
    body = _PLAIN + plain if packed is None else _ZSTANDARD + packed
    return key.encrypt(_nonce(position), body, _associated_data(position))


def open_chunk(key: AESGCM, position: ChunkPosition, sealed: bytes, bytes_max: int = CHUNK_BYTES) -> bytes:
    """Decrypt a chunk. Raises `ChunkRefused`, also if it has more than `bytes_max` bytes."""
    if not _TAG_BYTES < len(sealed) <= bytes_max + _TAG_BYTES + 1:
        raise ChunkRefused(f"invalid chunk size of {len(sealed)} bytes")
    try:
        body = key.decrypt(_nonce(position), sealed, _associated_data(position))
    except InvalidTag as error:
        raise ChunkRefused("it was modified, or belongs to another position, version or key") from error
    return _decompress(body, bytes_max)


def sealed_bytes_max(index: int) -> int:
    """The maximum size of the encrypted chunk with this index."""
    return MANIFEST_BYTES_MAX + SEALED_BYTES_MAX - CHUNK_BYTES if index == 0 else SEALED_BYTES_MAX


def chunk_digest(sealed: bytes | memoryview) -> Digest:
    """The BLAKE3 hash that names an encrypted chunk. BLAKE3 is about four times as fast as SHA-256."""
    return Digest(blake3(sealed).digest())


def is_chunk(digest: Digest, sealed: bytes | memoryview) -> bool:
    """Whether the chunk matches the digest: BLAKE3, or SHA-256 for data sets that predate the first release."""
    return chunk_digest(sealed) == digest or hashlib.sha256(sealed).digest() == digest


def chunks_root(digests: list[Digest]) -> Digest:
    """The version's fingerprint on the ledger: the RFC 6962 Merkle root of the chunk digests."""
    return Digest(merkle_root(digests))


def split_digests(raw: bytes) -> tuple[Digest, ...]:
    """Split concatenated digests."""
    return tuple(Digest(raw[at : at + 32]) for at in range(0, len(raw), 32))


def _compressed(compressor: zstandard.ZstdCompressor, plain: bytes | memoryview) -> bytes | None:
    """Compress the data, or return None if it doesn't shrink."""
    middle = max(0, (len(plain) - SAMPLE_BYTES) // 2)
    sample = plain[middle : middle + SAMPLE_BYTES]
    if len(plain) > len(sample) <= len(compressor.compress(sample)):
        return None
    packed = compressor.compress(plain)
    return packed if len(packed) < len(plain) else None


def _decompress(body: bytes, bytes_max: int) -> bytes:
    kind, rest = body[:1], body[1:]
    if kind == _PLAIN:
        return rest
    if kind != _ZSTANDARD:
        raise ChunkRefused("unknown compression format: upgrade lepton")
    try:
        # Check the declared size before allocating memory.
        claimed = zstandard.frame_content_size(rest)
        if not 0 <= claimed <= bytes_max:
            raise ChunkRefused(f"it decompresses to {claimed} bytes, but the limit is {bytes_max}")
        return zstandard.ZstdDecompressor().decompress(rest, max_output_size=bytes_max)
    except zstandard.ZstdError as error:
        raise ChunkRefused("decompression failed") from error


def _nonce(position: ChunkPosition) -> bytes:
    return position.index.to_bytes(12, "big")


def _associated_data(position: ChunkPosition) -> bytes:
    return b"lepton/vault-chunk\x00" + encode(position)
