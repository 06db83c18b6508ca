"""Commits to updates and sums by Merkle trees over their leaves, and cuts them into chunks that prove themselves.

`leaf` is a leaf's size in little-endian int32. Each leaf of an update is hashed with its own salt, so that nobody can
guess the values of an unsent leaf from the commitment. The salts are derived from a secret seed of the training round.
Leaves of a sum have no salt, because two members must compute the same root. In small models their unused places hold
secret numbers instead. A chunk has consecutive leaves and a proof of their position (RFC 6962, section 2.1).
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
"""Values in one chunk: below 2 MiB also as int32, with salts and proof. Each chunk costs several changes of threads, so
that averaging takes 1.7 times as long with chunks of less than half this size."""


@dataclass(frozen=True, slots=True)
class UpdateChunk:
    """A run of one contributor's leaves."""

    start: int
    salts: bytes
    values: bytes
    """24 bits each: an update's values have 22."""
    proof: tuple[Digest, ...]


@dataclass(frozen=True, slots=True)
class ResultChunk:
    """A run of one range's result."""

    start: int
    """From the beginning of the range."""
    values: bytes
    """int32 each: sums have up to 31 bits."""
    proof: tuple[Digest, ...]


@dataclass(frozen=True, slots=True)
class SaltedStatistics:
    """Statistics of a member's rows, for training round 0. The salt keeps others from guessing them by the digest."""

    salt: bytes
    blob: bytes


def statistics_digest(statistics: SaltedStatistics) -> Digest:
    """The digest by which a member commits to its statistics on the ledger."""
    return Digest(digest("lepton/statistics", statistics.salt, statistics.blob))


def salt_of(seed: bytes, leaf: int) -> bytes:
    """The salt of one leaf. It reveals nothing about other salts."""
    return hashlib.blake2b(leaf.to_bytes(8, "big"), digest_size=SALT_BYTES, key=seed).digest()


def fill_up(values: Int32s, length: int, width: int, seed: bytes, leaf: int = LEAF_VALUES) -> None:
    """Fill the unused places of leaves with secret 22-bit numbers. An update has `length` values, `width` in each leaf.

    The root of a sum is on the ledger before the contributors are final. If one of them is dropped afterwards, the next
    sum lacks only its update. In a leaf of one or two values the difference could be found by trying all values.
    """
    leaves = values.reshape(-1, leaf)
    # Wide leaves are full but for the last.
    for at in range(0 if width < leaf else len(leaves) - 1, len(leaves)):
        used = min(width, length - at * width)
        stream = hashlib.shake_256(b"lepton/filling" + seed + at.to_bytes(8, "big")).digest(4 * leaf)
        leaves[at, used:] = (np.frombuffer(stream, dtype="<i4") >> 32 - VALUE_BITS)[used:]


def chunk_bounds(start: int, stop: int, leaf: int) -> Iterator[tuple[int, int]]:
    """Cuts the leaves [start, stop) into runs of at most `CHUNK_VALUES` values."""
    for low in range(start, stop, CHUNK_VALUES // leaf):
        yield low, min(low + CHUNK_VALUES // leaf, stop)


class CommittedUpdate:
    """This member's update with its Merkle tree."""

    def __init__(self, values: Int32s, seed: bytes, leaf: int = LEAF_VALUES) -> None:
        """`values` are whole leaves, `seed` is 32 secret bytes for this training round alone."""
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
        """The byte form of a chunk with the leaves [start, stop)."""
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
    """Check a chunk that should begin at leaf `start` and end at or before `stop` of an update of `leaves` leaves.

    Returns the leaf after its last one and its values. Raises `BadChunk`.
    """
    try:
        chunk = decode(UpdateChunk, data)
        values = unpack24(chunk.values)
    except (DecodeError, RuleError) as error:
        raise BadChunk(f"not a chunk of an update: {error}") from error
    count = _counted(chunk.start, values.size, start, stop, leaf)
    if len(chunk.salts) != count * SALT_BYTES:
        raise BadChunk(f"{len(chunk.salts)} bytes of salts for {count} leaves")
    hashes = _salted_hashes(values, chunk.salts, leaf)
    if not verify_range(root, leaves, start, hashes, chunk.proof):
        raise BadChunk(f"the leaves from {start} on are not the committed ones")
    return start + count, values


class Result:
    """The sum of one range of the model, with its Merkle tree."""

    def __init__(self, values: Int32s, root: Digest | None = None, leaf: int = LEAF_VALUES) -> None:
        """`values` are whole leaves, none for an empty range; `root` is given where it was checked already."""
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
        """The byte form of a chunk with the leaves [start, stop) of the range."""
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
    """Check a chunk that should begin at leaf `start` of a range of `leaves` leaves. Raises `BadChunk`."""
    try:
        chunk = decode(ResultChunk, data)
    except DecodeError as error:
        raise BadChunk(f"not a chunk of a result: {error}") from error
    if len(chunk.values) % 4:
        raise BadChunk(f"{len(chunk.values)} bytes are no int32 values")
    values = np.frombuffer(chunk.values, dtype="<i4").astype(np.int32, copy=False)
    count = _counted(chunk.start, values.size, start, leaves, leaf)
    if not verify_range(root, leaves, start, _plain_hashes(values, leaf), chunk.proof):
        raise BadChunk(f"the leaves from {start} on are not those of the reported result")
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


def _counted(named: int, values: int, start: int, stop: int, leaf: int) -> int:
    count, rest = divmod(values, leaf)
    most = min(CHUNK_VALUES // leaf, stop - start)
    if named != start:
        raise BadChunk(f"leaves from {start} on were asked for, not from {named} on")
    if rest or not 1 <= count <= most:
        raise BadChunk(f"{values} values are not 1 to {most} whole leaves")
    return count
