"""The top-level cache of the state's Merkle tree: the digests of its upper levels, held in memory.

This module only stores digests; `node.ledger.tree` computes them.
"""

from collections.abc import Iterable

LEVEL_BITS = 4
"""How many bits of a key's hash select a node's child."""
PARTS = 1 << LEVEL_BITS
TOP_LEVELS = 4
"""The lowest of four levels has 65,536 nodes, with about 15 keys each per million keys. The cache takes 2 MB."""
FIRST_BELOW = (PARTS**TOP_LEVELS - 1) // (PARTS - 1)
"""The index of the first node at the lowest level. All nodes before it are branches."""
_DIGEST_BYTES = 32
TOP_LEVELS_BYTES = _DIGEST_BYTES * (FIRST_BELOW + PARTS**TOP_LEVELS)
"""The size of all digests."""
TopLevelEntry = tuple[int, bytes]
"""A cached node: its index and digest."""


class TopLevels:
    """The upper levels of the state tree. The root has index 0; the children of node i start at index 16 i + 1."""

    __slots__ = ("digests",)

    def __init__(self) -> None:
        # Allocated completely at the start, so that memory does not grow with the state.
        self.digests = bytearray(TOP_LEVELS_BYTES)
        """32 bytes for each node; zero if it has no keys."""

    def digest(self, index: int) -> bytes:
        """The digest of the node with this index."""
        at = _DIGEST_BYTES * index
        return bytes(self.digests[at : at + _DIGEST_BYTES])

    def parts(self, index: int) -> bytes:
        """The concatenated digests of a branch's children."""
        at = _DIGEST_BYTES * (PARTS * index + 1)
        return bytes(self.digests[at : at + _DIGEST_BYTES * PARTS])

    def apply(self, entries: Iterable[TopLevelEntry]) -> None:
        """Set the digests of nodes."""
        digests = self.digests
        for index, digest in entries:
            at = _DIGEST_BYTES * index
            digests[at : at + _DIGEST_BYTES] = digest


def top_level_index(prefix: int, depth: int) -> int:
    """The index of the node whose keys' hashes begin with `prefix`, `depth` levels below the root."""
    return (1 << LEVEL_BITS * depth) // (PARTS - 1) + prefix
