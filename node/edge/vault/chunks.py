"""Compresses and encrypts the chunks of data sets.

Each version of a data set has its own AES-256-GCM key, and the nonce is the chunk's index. No nonce is used twice with
a key, because a new attempt to add data also uses a new key. The encryption is bound to the data set, the version, the
index, and whether the chunk is the last one. So chunks cannot be swapped, moved to another data set, or removed at the
end. Chunk 0 is the manifest, the list of files; the data begin at chunk 1.
"""

import hashlib
from dataclasses import dataclass

import zstandard
from blake3 import blake3
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from node.base.codec import encode
from node.base.crypto import merkle_root
from node.base.types import Digest

CHUNK_BYTES = (2 << 20) - 4096 - 17
"""How many bytes of data a chunk contains; the last one may have fewer. Encrypted, a chunk fits in one frame of the
transport, and an uncompressed one fills whole disk blocks."""
SEALED_BYTES_MAX = 2 << 20
MANIFEST_BYTES_MAX = 64 << 20
COMPRESSION_LEVEL = 1
"""The fastest level, so that compression keeps up with the disk."""
SAMPLE_BYTES = 32 << 10
"""So many bytes from the middle of a chunk are compressed first. If they don't get smaller, the chunk is not
compressed."""

_PLAIN, _ZSTANDARD = b"\x00", b"\x01"
_TAG_BYTES = 16


@dataclass(frozen=True, slots=True)
class ChunkPosition:
    """The position of a chunk, to which its encryption is bound."""

    data: str
    """`owner/name`."""
    version: bytes
    """Random bytes (16) that identify the version. Its number is not known yet when the chunks are encrypted."""
    index: int
    last: bool


class ChunkRefused(ValueError):
    """The bytes are not the expected chunk, or the key is wrong."""


class ChunkBuffer:
    """Memory for encrypting chunks one by one. Allocating it for each would take longer than encrypting."""

    def __init__(self) -> None:
        self._body = memoryview(bytearray(len(_PLAIN) + CHUNK_BYTES))
        """What is encrypted if the chunk is not compressed: a byte for the type, then the data."""
        self._body[: len(_PLAIN)] = _PLAIN
        self._sealed = memoryview(bytearray(SEALED_BYTES_MAX))
        self._compressor = zstandard.ZstdCompressor(level=COMPRESSION_LEVEL)

    @property
    def room(self) -> memoryview:
        """Where the caller must put the data."""
        return self._body[len(_PLAIN) :]

    def seal(self, key: AESGCM, position: ChunkPosition, count: int) -> memoryview:
        """Encrypt the first `count` bytes of `room`. The result is overwritten by the next call."""
        packed = _compressed(self._compressor, self.room[:count])
        body = self._body[: len(_PLAIN) + count] if packed is None else _ZSTANDARD + packed
        sealed = self._sealed[: len(body) + _TAG_BYTES]
        key.encrypt_into(_nonce(position), body, _bound_to(position), sealed)
        return sealed


def seal_chunk(key: AESGCM, position: ChunkPosition, plain: bytes) -> bytes:
    """Compress the data if that makes them smaller, and encrypt them."""
    packed = _compressed(zstandard.ZstdCompressor(level=COMPRESSION_LEVEL), plain)
    body = _PLAIN + plain if packed is None else _ZSTANDARD + packed
    return key.encrypt(_nonce(position), body, _bound_to(position))


def open_chunk(key: AESGCM, position: ChunkPosition, sealed: bytes, bytes_max: int = CHUNK_BYTES) -> bytes:
    """Decrypt a chunk. Raises `ChunkRefused`, also if it has more than `bytes_max` bytes."""
    if not _TAG_BYTES < len(sealed) <= bytes_max + _TAG_BYTES + 1:
        raise ChunkRefused(f"it has {len(sealed)} bytes, which no chunk has")
    try:
        body = key.decrypt(_nonce(position), sealed, _bound_to(position))
    except InvalidTag as error:
        raise ChunkRefused("it was changed, or is the chunk of another place, version or key") from error
    return _unpacked(body, bytes_max)


def sealed_bytes_max(index: int) -> int:
    """The maximum size of the encrypted chunk with this index."""
    return MANIFEST_BYTES_MAX + SEALED_BYTES_MAX - CHUNK_BYTES if index == 0 else SEALED_BYTES_MAX


def chunk_digest(sealed: bytes | memoryview) -> Digest:
    """The BLAKE3 hash of an encrypted chunk, by which it is stored. It takes a quarter of the time of SHA-256."""
    return Digest(blake3(sealed).digest())


def is_chunk(digest: Digest, sealed: bytes | memoryview) -> bool:
    """Whether the digest is that of the chunk: BLAKE3, or SHA-256 if the data set is from before protocol version 4."""
    return chunk_digest(sealed) == digest or hashlib.sha256(sealed).digest() == digest


def chunks_root(digests: list[Digest]) -> Digest:
    """The version's fingerprint on the ledger: the RFC 6962 root over the digests of all chunks."""
    return Digest(merkle_root(digests))


def split_digests(raw: bytes) -> tuple[Digest, ...]:
    """Split concatenated digests."""
    return tuple(Digest(raw[at : at + 32]) for at in range(0, len(raw), 32))


def _compressed(compressor: zstandard.ZstdCompressor, plain: bytes | memoryview) -> bytes | None:
    """Compress data; None if they don't get smaller."""
    middle = max(0, (len(plain) - SAMPLE_BYTES) // 2)
    sample = plain[middle : middle + SAMPLE_BYTES]
    if len(plain) > len(sample) <= len(compressor.compress(sample)):
        return None
    packed = compressor.compress(plain)
    return packed if len(packed) < len(plain) else None


def _unpacked(body: bytes, bytes_max: int) -> bytes:
    kind, rest = body[:1], body[1:]
    if kind == _PLAIN:
        return rest
    if kind != _ZSTANDARD:
        raise ChunkRefused("it is packed in a way that this version does not know: upgrade lepton")
    try:
        # Check the size that the data claim before allocating memory for it.
        claimed = zstandard.frame_content_size(rest)
        if not 0 <= claimed <= bytes_max:
            raise ChunkRefused(f"it unpacks to {claimed} bytes, {bytes_max} are allowed")
        return zstandard.ZstdDecompressor().decompress(rest, max_output_size=bytes_max)
    except zstandard.ZstdError as error:
        raise ChunkRefused("it does not unpack") from error


def _nonce(position: ChunkPosition) -> bytes:
    return position.index.to_bytes(12, "big")


def _bound_to(position: ChunkPosition) -> bytes:
    return b"lepton/vault-chunk\x00" + encode(position)
