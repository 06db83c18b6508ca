"""The Merkle tree of RFC 6962, section 2.1, with proofs for one leaf and for adjacent leaves.

A root is 32 bytes. A tree of n leaves splits at the largest power of two below n. Leaves are hashed with the
prefix 0x00 and nodes with 0x01, so that no node can be passed off as a leaf.
"""

import hashlib
from collections.abc import Sequence

_sha256 = hashlib.sha256


def leaf_hash(leaf: bytes | memoryview) -> bytes:
    """RFC 6962 2.1: SHA-256(0x00 || leaf)."""
    return _sha256(b"\x00" + leaf).digest()


def node_hash(left: bytes, right: bytes) -> bytes:
    """RFC 6962 2.1: SHA-256(0x01 || left || right)."""
    return _sha256(b"\x01" + left + right).digest()


def merkle_root(leaves: Sequence[bytes]) -> bytes:
    """The root over the leaves' bytes. Without leaves, it is the SHA-256 of no bytes."""
    return merkle_root_of_hashes([leaf_hash(leaf) for leaf in leaves])


def merkle_root_of_hashes(hashes: Sequence[bytes]) -> bytes:
    """The root over leaf hashes (32 bytes each)."""
    if not hashes:
        return _sha256(b"").digest()
    level = hashes
    while len(level) > 1:
        level = _level_above(level)
    return level[0]


def prove(leaves: Sequence[bytes], index: int) -> list[bytes]:
    """The audit path of RFC 6962 2.1.1 for the leaf at `index`, from the leaf to the root."""
    return MerkleTree([leaf_hash(leaf) for leaf in leaves]).prove_range(index, index + 1)


def prove_sides(leaves: Sequence[bytes], indices: Sequence[int]) -> list[list[tuple[bool, bytes]]]:
    """The audit path of each of these leaves, as (whether the hash is on the left, hash).

    Such a path can be verified without knowing the number of leaves.
    """
    paths: list[list[tuple[bool, bytes]]] = [[] for _ in indices]
    positions, level = list(indices), [leaf_hash(leaf) for leaf in leaves]
    while len(level) > 1:
        for path, position in zip(paths, positions, strict=True):
            sibling = position ^ 1
            if sibling < len(level):
                path.append((sibling < position, level[sibling]))
        positions = [position // 2 for position in positions]
        level = _level_above(level)
    return paths


def verify_range(root: bytes, size: int, start: int, run: Sequence[bytes], path: Sequence[bytes]) -> bool:
    """Whether the tree of `size` leaves with this root has the leaf hashes `run` from index `start` on."""
    stop = start + len(run)
    if not (run and 0 <= start < stop <= size):
        return False
    rest = iter(path)

    def walk(low: int, high: int) -> bytes:
        if start <= low and high <= stop:
            return merkle_root_of_hashes(run[low - start : high - start])
        if high <= start or stop <= low:
            return next(rest)
        middle = low + _split(high - low)
        if start < middle:
            left = walk(low, middle)
            right = walk(middle, high)
        else:
            right = walk(middle, high)
            left = walk(low, middle)
        return _sha256(b"\x01" + left + right).digest()

    try:
        computed = walk(0, size)
    except StopIteration:
        return False
    return computed == root and next(rest, None) is None


class MerkleTree:
    """A tree that keeps its nodes, so that many proofs can be made without hashing everything again."""

    def __init__(self, hashes: Sequence[bytes]) -> None:
        """`hashes` are the leaf hashes, 32 bytes each."""
        self._levels = [list(hashes)]
        while len(self._levels[-1]) > 1:
            self._levels.append(_level_above(self._levels[-1]))

    def __len__(self) -> int:
        """The number of leaves."""
        return len(self._levels[0])

    @property
    def root(self) -> bytes:
        """The same as `merkle_root_of_hashes` of the leaves."""
        return self._levels[-1][0] if self._levels[0] else _sha256(b"").digest()

    def prove_range(self, start: int, stop: int) -> list[bytes]:
        """The hashes that `verify_range` needs to compute the root from the leaf hashes of [start, stop), in its order.

        Raises `ValueError` unless 0 <= start < stop <= leaves.
        """
        size = len(self)
        if not 0 <= start < stop <= size:
            raise ValueError(f"[{start}, {stop}) is not a valid range in a tree of size {size}")
        path: list[bytes] = []

        def walk(low: int, high: int) -> None:
            if start <= low and high <= stop:
                return
            if high <= start or stop <= low:
                # A node that covers [k 2^d, (k + 1) 2^d), or less at the end of the tree, is at level d, index k.
                depth = (high - low - 1).bit_length()
                path.append(self._levels[depth][low >> depth])
                return
            middle = low + _split(high - low)
            inside_left = start < middle
            # Go first where the requested leaves are: for a single leaf this gives the order of the RFC.
            for part in ((low, middle), (middle, high)) if inside_left else ((middle, high), (low, middle)):
                walk(*part)

        walk(0, size)
        return path


def _level_above(level: Sequence[bytes]) -> list[bytes]:
    # Hash pairs, and move an odd last node up unchanged: this gives the tree of the RFC without recursion.
    pairs = [_sha256(b"\x01" + level[i] + level[i + 1]).digest() for i in range(0, len(level) - 1, 2)]
    return [*pairs, level[-1]] if len(level) % 2 else pairs


def _split(size: int) -> int:
    """The largest power of two below `size` (RFC 6962 2.1)."""
    return 1 << (size - 1).bit_length() - 1
