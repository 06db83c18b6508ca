"""Merkle commitments to updates and sums, and chunks that a receiver can verify against them.

A chunk holds consecutive leaves and their Merkle proof (RFC 6962, section 2.1). `leaf` is the number of little-endian
int32 values per leaf.

Each leaf of an update has its own salt, derived from a secret per-round seed, so that the commitment cannot be
brute-forced to recover an unsent leaf. Sums are not salted, because two members must compute the same root. Their
unused slots hold secret random padding instead, which protects small models.
"""

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from node.base.codec import DecodeError, decode, encode
from node.base.crypto import MerkleTree, digest, leaf_hash, verify_range
from node.base.ports import BadChunk
from node.base.types import Digest
from node.core.averaging.integers import VALUE_BITS, Int32s, RuleError, pack24, unpack24
from node.ledger.contracts.training.types import LEAF_VALUES

SALT_BYTES = 16
SEED_BYTES = 32
CHUNK_VALUES = 1984 * LEAF_VALUES
"""Values per chunk, which keeps it below 2 MiB even as int32 with salts and proof. Each chunk costs several thread
switches: with chunks under half this size, averaging takes 1.7 times as long."""


@dataclass(frozen=True, slots=True)
class UpdateChunk:
    """Consecutive leaves of one contributor's update."""

    start: int
    salts: bytes
    values: bytes
    """22-bit values, packed into 24 bits each."""
    proof: tuple[Digest, ...]


@dataclass(frozen=True, slots=True)
class ResultChunk:
    """Consecutive leaves of one range's sum."""

    start: int
    """Relative to the start of the range."""
    values: bytes
    """int32 each: sums have up to 31 bits."""
    proof: tuple[Digest, ...]


@dataclass(frozen=True, slots=True)
class SaltedStatistics:
    """A member's data statistics for round 0. The salt prevents brute-forcing them from the digest."""

    salt: bytes
    blob: bytes


def statistics_digest(statistics: SaltedStatistics) -> Digest:
    """The digest by which a member commits to its statistics on the ledger."""
    return Digest(digest("lepton/statistics", statistics.salt, statistics.blob))


def salt_of(seed: bytes, leaf: int) -> bytes:
    """The salt of one leaf. It reveals nothing about other salts."""
    return hashlib.blake2b(leaf.to_bytes(8, "big"), digest_size=SALT_BYTES, key=seed).digest()


def fill_up(values: Int32s, length: int, width: int, seed: bytes, leaf: int = LEAF_VALUES) -> None:
    """Pad unused leaf slots with secret random 22-bit values. The update has `length` values, `width` per leaf.

    A sum's root is on the ledger before the contributors are final. If one is then dropped, the next sum differs only
    by its update. Without padding, that difference could be brute-forced in a leaf of one or two values.
    """
    leaves = values.reshape(-1, leaf)
    # If `width == leaf`, only the last leaf has unused slots.
    for at in range(0 if width < leaf else len(leaves) - 1, len(leaves)):
        used = min(width, length - at * width)
        stream = hashlib.shake_256(b"lepton/filling" + seed + at.to_bytes(8, "big")).digest(4 * leaf)
        leaves[at, used:] = (np.frombuffer(stream, dtype="<i4") >> 32 - VALUE_BITS)[used:]


def chunk_bounds(start: int, stop: int, leaf: int) -> Iterator[tuple[int, int]]:
    """Split the leaves [start, stop) into chunks of at most `CHUNK_VALUES` values."""
    for low in range(start, stop, CHUNK_VALUES // leaf):
        yield low, min(low + CHUNK_VALUES // leaf, stop)


class CommittedUpdate:
    """This member's update with its Merkle tree."""

    def __init__(self, values: Int32s, seed: bytes, leaf: int = LEAF_VALUES) -> None:
        """`values` must be whole leaves. `seed` is 32 secret bytes, used for this round only."""
        assert values.size % leaf == 0
        assert len(seed) == SEED_BYTES
        self.values = values
        self.seed = seed
        self.leaf = leaf
        salts = b"".join(salt_of(seed, at) for at in range(values.size // leaf))
        self._tree = MerkleTree(_salted_hashes(values, salts, leaf))

    @property
    def root(self) -> Digest:
        """The commitment for the ledger."""
        return Digest(self._tree.root)

    def leaves(self, start: int, stop: int) -> Int32s:
        """The values of the leaves [start, stop)."""
        return self.values[start * self.leaf : stop * self.leaf]

    def chunk(self, start: int, stop: int) -> bytes:
        """Encode the leaves [start, stop) as an `UpdateChunk`."""
        return encode(
            UpdateChunk(
                start,
                b"".join(salt_of(self.seed, at) for at in range(start, stop)),
                pack24(self.leaves(start, stop)),
                tuple(Digest(node) for node in self._tree.prove_range(start, stop)),
            )
        )


def open_update_chunk(
    data: bytes, root: Digest, leaves: int, start: int, stop: int, leaf: int = LEAF_VALUES
) -> tuple[int, Int32s]:
    """Decode a chunk of an update with `leaves` leaves, and verify it against `root`.

    The chunk must begin at leaf `start` and end at or before `stop`. Returns its end index and its values. Raises
    `BadChunk`.
    """
    try:
        chunk = decode(UpdateChunk, data)
        values = unpack24(chunk.values)
    except (DecodeError, RuleError) as error:
        raise BadChunk(f"malformed update chunk: {error}") from error
    count = _leaf_count(chunk.start, values.size, start, stop, leaf)
    if len(chunk.salts) != count * SALT_BYTES:
        raise BadChunk(f"expected {count * SALT_BYTES} bytes of salts, got {len(chunk.salts)}")
    hashes = _salted_hashes(values, chunk.salts, leaf)
    if not verify_range(root, leaves, start, hashes, chunk.proof):
        raise BadChunk(f"the chunk at leaf {start} does not match the commitment")
    return start + count, values


class Result:
    """The sum of one range of the model, with its Merkle tree."""

    def __init__(self, values: Int32s, root: Digest | None = None, leaf: int = LEAF_VALUES) -> None:
        """`values` must be whole leaves, and may be empty. Pass `root` if it is already verified."""
        assert values.size % leaf == 0
        self.values = values
        self.leaf = leaf
        self._root = root

    @cached_property
    def _tree(self) -> MerkleTree:
        return MerkleTree(_plain_hashes(self.values, self.leaf))

    @property
    def root(self) -> Digest:
        """The root for the ledger."""
        return self._root if self._root is not None else Digest(self._tree.root)

    @property
    def leaves(self) -> int:
        """How many leaves the range has."""
        return self.values.size // self.leaf

    def chunk(self, start: int, stop: int) -> bytes:
        """Encode the range's leaves [start, stop) as a `ResultChunk`."""
        return encode(
            ResultChunk(
                start,
                np.ascontiguousarray(self.values[start * self.leaf : stop * self.leaf], dtype="<i4").tobytes(),
                tuple(Digest(node) for node in self._tree.prove_range(start, stop)),
            )
        )


def open_result_chunk(
    data: bytes, root: Digest, leaves: int, start: int, leaf: int = LEAF_VALUES
) -> tuple[int, Int32s]:
    """Like `open_update_chunk`, for the sum of a range with `leaves` leaves. Raises `BadChunk`."""
    try:
        chunk = decode(ResultChunk, data)
    except DecodeError as error:
        raise BadChunk(f"malformed sum chunk: {error}") from error
    if len(chunk.values) % 4:
        raise BadChunk(f"invalid int32 vector: its size in bytes, {len(chunk.values)}, is not a multiple of 4")
    values = np.frombuffer(chunk.values, dtype="<i4").astype(np.int32, copy=False)
    count = _leaf_count(chunk.start, values.size, start, leaves, leaf)
    if not verify_range(root, leaves, start, _plain_hashes(values, leaf), chunk.proof):
        raise BadChunk(f"the chunk at leaf {start} does not match the reported sum")
    return start + count, values


def _salted_hashes(values: Int32s, salts: bytes, leaf: int) -> list[bytes]:
    raw = _raw(values)
    return [
        leaf_hash(salts[at * SALT_BYTES : (at + 1) * SALT_BYTES] + raw[at * 4 * leaf : (at + 1) * 4 * leaf])
        for at in range(values.size // leaf)
    ]


def _plain_hashes(values: Int32s, leaf: int) -> list[bytes]:
    raw = _raw(values)
    return [leaf_hash(raw[at : at + 4 * leaf]) for at in range(0, len(raw), 4 * leaf)]


def _raw(values: Int32s) -> memoryview:
    """The little-endian bytes of the values, without a copy."""
    return np.ascontiguousarray(values, dtype="<i4").view(np.uint8).data


def _leaf_count(chunk_start: int, values: int, start: int, stop: int, leaf: int) -> int:
    count, rest = divmod(values, leaf)
    count_max = min(CHUNK_VALUES // leaf, stop - start)
    if chunk_start != start:
        raise BadChunk(f"expected a chunk at leaf {start}, got one at leaf {chunk_start}")
    if rest or not 1 <= count <= count_max:
        raise BadChunk(f"expected 1 to {count_max} whole leaves of {leaf} values, got a length of {values}")
    return count
