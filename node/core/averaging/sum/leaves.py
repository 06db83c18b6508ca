"""Merkle commitments to updates and sums, and chunks that a receiver can verify against them.

A chunk holds consecutive leaves and their Merkle proof (RFC 6962, section 2.1). Chunks are encoded as `UpdateChunk` and
`ResultChunk`, but without the codec, which would copy their values. Leaves are hashed with the job's `LeafHash`, and
inner nodes with SHA-256.

Each leaf of an update has its own salt, derived from a secret per-round seed, so that the commitment cannot be
brute-forced to recover an unsent leaf. Sums are not salted, because two members must compute the same root. Their
unused slots hold secret random padding instead, which protects small models.
"""

import hashlib
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise

import numpy as np

from node.base.crypto import MerkleTree, verify_range
from node.base.extras import optional_imports
from node.base.ports import BadChunk
from node.base.types import Digest
from node.core.averaging.sum.integers import VALUE_BITS, VALUE_MAX, VALUE_MIN, Buffer, allocate, unpack24
from node.core.averaging.sum.layout import Layout
from node.ledger.contracts.training import LeafHash

with optional_imports("blake3"):
    from blake3 import blake3

SALT_BYTES = 16
SEED_BYTES = 32
_HASH_BYTES = 32
_PROOF_HASHES_MAX = 128
_START = struct.Struct(">q")
_COUNT = struct.Struct(">I")
_FRAMING_BYTES_MAX = 64 + _PROOF_HASHES_MAX * _HASH_BYTES


@dataclass(frozen=True, slots=True)
class UpdateChunk:
    """The wire format of consecutive leaves of one contributor's update."""

    start: int
    salts: bytes
    values: bytes
    proof: tuple[Digest, ...]


@dataclass(frozen=True, slots=True)
class ResultChunk:
    """The wire format of consecutive leaves of one range's sum."""

    start: int
    """Relative to the start of the range."""
    values: bytes
    proof: tuple[Digest, ...]


@dataclass(frozen=True, slots=True)
class Chunk:
    """A verified chunk."""

    start: int
    """The index of its first leaf in the update."""
    message: Buffer
    """As it is sent."""
    values: memoryview
    """The leaves within `message`."""


def salt_of(seed: bytes, leaf: int) -> bytes:
    """The salt of one leaf. It reveals nothing about other salts."""
    return hashlib.blake2b(leaf.to_bytes(8, "big"), digest_size=SALT_BYTES, key=seed).digest()


class CommittedUpdate:
    """This member's update with its Merkle tree."""

    def __init__(self, layout: Layout, packed: Buffer, seed: bytes) -> None:
        """`packed` holds all leaves. `seed` is 32 secret bytes, used for this update only."""
        assert len(packed) == layout.update_bytes(0, layout.count)
        assert len(seed) == SEED_BYTES
        self.layout = layout
        self.packed = memoryview(packed)
        self.seed = seed
        self._salts = b"".join(salt_of(seed, at) for at in range(layout.count))
        self._tree = MerkleTree(_update_hashes(layout, 0, layout.count, self.packed, self._salts))

    @property
    def root(self) -> Digest:
        """The commitment for the ledger."""
        return Digest(self._tree.root)

    def leaves(self, start: int, stop: int) -> memoryview:
        """The bytes of the leaves [start, stop)."""
        return self.packed[self.layout.update_bytes(0, start) : self.layout.update_bytes(0, stop)]

    def chunk(self, start: int, stop: int) -> bytes:
        """Encode the leaves [start, stop) as an `UpdateChunk`."""
        salts, values = self._salts[start * SALT_BYTES : stop * SALT_BYTES], self.leaves(start, stop)
        head = _START.pack(start) + _COUNT.pack(len(salts)) + salts + _COUNT.pack(len(values))
        return b"".join((head, values, _encode_proof(self._tree.prove_range(start, stop))))


def chunk_buffers(bounds: Sequence[tuple[int, int]], size: Callable[[int, int], int]) -> list[memoryview]:
    """Room for the message of each chunk, where `size` gives the bytes of its leaves.

    All share one allocation, which gets huge pages and is returned to the system when freed. Separate chunks would be
    on the heap, where they cost a page fault for every 4 KiB.
    """
    sizes = (size(start, stop) + (stop - start) * SALT_BYTES + _FRAMING_BYTES_MAX for start, stop in bounds)
    offsets = list(accumulate(sizes, initial=0))
    whole = allocate(offsets[-1])
    return [whole[start:stop] for start, stop in pairwise(offsets)]


def open_update_chunk(
    layout: Layout, message: Buffer, root: Digest, start: int, stop: int, out: memoryview | None = None
) -> Chunk:
    """Verify that `message` has exactly the leaves [start, stop) of the update with this root. Raises `BadChunk`.

    Once verified, it is copied to `out`, which is one of `chunk_buffers`.
    """
    sizes = {"salts": (stop - start) * SALT_BYTES, "leaves": layout.update_bytes(start, stop)}
    (salts, values), proof = _parse("update", message, start, sizes)
    if not verify_range(root, layout.count, start, _update_hashes(layout, start, stop, values, bytes(salts)), proof):
        raise BadChunk(f"the chunk at leaf {start} does not match the commitment")
    return _verified(start, message, len(values), proof, out)


@dataclass(frozen=True, slots=True)
class Result:
    """The sum of the leaves [start, stop), in the chunks of `Layout.chunks`."""

    start: int
    stop: int
    root: Digest
    chunks: Sequence[Chunk]

    @classmethod
    def of(cls, layout: Layout, start: int, stop: int, sums: Iterable[memoryview]) -> "Result":
        """Commit to the bytes of each chunk's leaves, which are copied as `sums` yields them."""
        bounds, head = layout.chunks(start, stop), _START.size + _COUNT.size
        buffers, hashes, chunks = chunk_buffers(bounds, layout.sum_bytes), [], []
        for (low, high), buffer, values in zip(bounds, buffers, sums, strict=True):
            buffer[:head] = _START.pack(low - start) + _COUNT.pack(len(values))
            hashes += _sum_hashes(layout, low, high, _copy(values, buffer[head:]))
        tree = MerkleTree(hashes)
        for (low, high), buffer in zip(bounds, buffers, strict=True):
            end = head + layout.sum_bytes(low, high)
            proof = _copy(_encode_proof(tree.prove_range(low - start, high - start)), buffer[end:])
            chunks.append(Chunk(low, buffer[: end + len(proof)], buffer[head:end]))
        return cls(start, stop, Digest(tree.root), chunks)


def open_result_chunk(
    layout: Layout,
    message: Buffer,
    root: Digest,
    range_: tuple[int, int],
    start: int,
    stop: int,
    out: memoryview | None = None,
) -> Chunk:
    """Like `open_update_chunk`, for the sum of the leaves `range_`. Raises `BadChunk`."""
    first, end = range_
    (values,), proof = _parse("sum", message, start - first, {"leaves": layout.sum_bytes(start, stop)})
    if not verify_range(root, end - first, start - first, _sum_hashes(layout, start, stop, values), proof):
        raise BadChunk(f"the chunk at leaf {start - first} does not match the reported sum")
    return _verified(start, message, len(values), proof, out)


def _verified(start: int, message: Buffer, size: int, proof: Sequence[bytes], out: memoryview | None) -> Chunk:
    """The chunk whose `message` ends with `size` bytes of leaves and the proof."""
    if out is not None:
        message = _copy(message, out)
    end = len(message) - _COUNT.size - len(proof) * _HASH_BYTES
    return Chunk(start, message, memoryview(message)[end - size : end])


def _copy(content: Buffer, out: memoryview) -> memoryview:
    """Copy `content` to the start of `out`. NumPy releases the GIL meanwhile."""
    np.frombuffer(out, np.uint8)[: len(content)] = np.frombuffer(content, np.uint8)
    return out[: len(content)]


def _encode_proof(proof: Sequence[bytes]) -> bytes:
    return b"".join((_COUNT.pack(len(proof)), *proof))


def _parse(kind: str, message: Buffer, start: int, sizes: dict[str, int]) -> tuple[list[memoryview], list[bytes]]:
    """Split a chunk into its fields and proof, given its start and each field's name and size. Raises `BadChunk`."""
    view, at, fields = memoryview(message), _START.size, []
    try:
        if (actual := _START.unpack_from(view)[0]) != start:
            raise BadChunk(f"expected a chunk at leaf {start}, got one at leaf {actual}")
        for name, size in sizes.items():
            # Short chunks are refused too: with one leaf in each, a transfer would take hours.
            if (actual := _COUNT.unpack_from(view, at)[0]) != size:
                raise BadChunk(f"expected {size} bytes of {name}, got {actual}")
            at += _COUNT.size + size
            fields.append(view[at - size : at])
        (count,) = _COUNT.unpack_from(view, at)
    except struct.error as error:
        raise BadChunk(f"malformed {kind} chunk: it ends after {len(view)} bytes") from error
    proof = view[at + _COUNT.size :]
    if count > _PROOF_HASHES_MAX or len(proof) != count * _HASH_BYTES:
        raise BadChunk(f"malformed {kind} chunk: a proof of {count} hashes in {len(proof)} bytes")
    return fields, [bytes(proof[at : at + _HASH_BYTES]) for at in range(0, len(proof), _HASH_BYTES)]


def _update_hashes(layout: Layout, start: int, stop: int, packed: memoryview, salts: bytes) -> list[bytes]:
    leaves = _leaves(layout, start, stop, packed, layout.update_bytes, widen=layout.is_hashed_as_int32)
    hash_leaf = _LEAF_HASHES[layout.leaf_hash]
    return [hash_leaf(salts[at * SALT_BYTES : (at + 1) * SALT_BYTES], leaf) for at, leaf in enumerate(leaves)]


def _sum_hashes(layout: Layout, start: int, stop: int, packed: memoryview) -> list[bytes]:
    hash_leaf = _LEAF_HASHES[layout.leaf_hash]
    return [hash_leaf(b"", leaf) for leaf in _leaves(layout, start, stop, packed, layout.sum_bytes, widen=False)]


def _leaves(
    layout: Layout, start: int, stop: int, packed: memoryview, size: Callable[[int, int], int], *, widen: bool
) -> Iterator[memoryview]:
    """The bytes to hash for each of the leaves [start, stop)."""
    for block in layout.blocks(start, stop):
        content = packed[size(start, block.start) : size(start, block.stop)]
        if widen:
            content = _widened(content)
        step = len(content) // (block.stop - block.start)
        for at in range(0, len(content), step):
            yield content[at : at + step]


def _widened(packed: memoryview) -> memoryview:
    """24-bit values as int32. Earlier releases reject values beyond 22 bits, so all members of their jobs must."""
    values = unpack24(packed, 24)
    if values.min() < VALUE_MIN or values.max() > VALUE_MAX:
        raise BadChunk(f"malformed update chunk: a quantized value needs more than {VALUE_BITS} bits")
    return values.astype("<i4", copy=False).view(np.uint8).data


def _sha256_leaf(salt: bytes, leaf: memoryview) -> bytes:
    """`leaf_hash(salt + leaf)`, without copying the leaf."""
    state = hashlib.sha256(b"\x00" + salt)
    state.update(leaf)
    return state.digest()


def _blake3_leaf(salt: bytes, leaf: memoryview) -> bytes:
    """BLAKE3(0x00 || salt || leaf). Joining is faster than two updates, which would misalign its SIMD batches."""
    return blake3(b"".join((b"\x00", salt, leaf))).digest()


_LEAF_HASHES = {LeafHash.SHA256: _sha256_leaf, LeafHash.BLAKE3: _blake3_leaf}
