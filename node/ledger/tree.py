"""The state's Merkle tree: a root over all keys and values, and proofs for single keys.

The tree is a 16-ary trie: the next four bits of a key's hash select the child. The nodes of the first `TOP_LEVELS`
levels are branches. Below them, a node with up to `LEAVES_MAX` keys contains their leaves, and a larger one is a
branch. So the tree's shape depends on the keys alone, and the root does not depend on the order of writes.

========  ====================================================================
node      bytes
========  ====================================================================
leaves    00, then the hash of the key and of the value for each key, sorted
branch    01, and the digests of the sixteen children
========  ====================================================================

A node's digest is the hash of its bytes, or zero if it has no keys. The fan-out is 16 instead of 2 because
hashing half a kilobyte takes only 1.4 times as long as 64 bytes, and a key then has a quarter of the nodes above it.

The digests of the upper levels are held in memory, in the top-level cache. Each node below is a page in the store. A
branch's page also contains the key count of each child, four bytes each. A page's number consists of the node's hash
prefix, then zeros, then its depth, so that a branch sorts before its children.
"""

import hashlib
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise

from node.base.ports import TreeReader
from node.base.top_levels import (
    FIRST_BELOW,
    LEVEL_BITS,
    PARTS,
    TOP_LEVELS,
    TOP_LEVELS_BYTES,
    TopLevelEntry,
    TopLevels,
    top_level_index,
)
from node.base.types import ZERO_DIGEST, Digest

LEAVES_MAX = 30
"""More leaves would not fit into one page of the database."""
DEPTH_MAX = 14
"""The deepest level, whose nodes always contain leaves. Nobody can find many keys whose hashes agree that far."""
_LEAF_BYTES = 64
_DIGEST_BYTES = 32
_COUNTS = struct.Struct(f">{PARTS}I")
_LEAVES, _BRANCH = b"\x00", b"\x01"
_BRANCH_BYTES = 1 + PARTS * _DIGEST_BYTES
_NO_PARTS = bytes(PARTS * _DIGEST_BYTES)
_NO_TOP_LEVELS = bytes(TOP_LEVELS_BYTES)
"""The top-level cache of an empty tree. Shared, because a peer may send many small subtrees."""

_sha256 = hashlib.sha256
_KEY = b"lepton/state-key\x00"
_VALUE = b"lepton/state-value\x00"
_NODE = b"lepton/state-node\x00"
_BRANCH_NODE = _NODE + _BRANCH

_PageReader = Callable[[int], bytes | None]
_Pages = dict[int, bytes | None]
_Change = tuple[bytes, bytes | None]
"""The hashes of a key and its value; None deletes."""
_Summary = tuple[int, bytes]
"""The number of keys in a node, and its digest."""


@dataclass(frozen=True, slots=True)
class TreeWrites:
    """Changes of the tree."""

    root: Digest
    pages: tuple[tuple[int, bytes | None], ...]
    """Sorted by number; None deletes."""
    top_levels: tuple[TopLevelEntry, ...]
    """The root last."""


def state_root(tree: TreeReader) -> Digest:
    """The root of the whole state; zero if it is empty."""
    return Digest(tree.top_levels.digest(0))


def updated(tree: TreeReader, changes: Iterable[tuple[bytes, bytes | None]]) -> TreeWrites:
    """Compute how `changes` of the state change the tree. Each key occurs once; the value None deletes it.

    The number of pages read and written grows with the number of changes and the logarithm of the state's size.
    """
    hashed = sorted((key_hash(key), None if value is None else _value_hash(value)) for key, value in changes)
    pages, below = _below_top_levels(tree.page, hashed)
    nodes = _propagate(tree.top_levels.digests, below, TOP_LEVELS)
    root = nodes[-1][1] if nodes else tree.top_levels.digest(0)
    return TreeWrites(Digest(root), tuple(sorted(pages.items())), tuple(nodes))


def hashed(entries: Iterable[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """The hashes of keys and values."""
    return [(key_hash(key), _value_hash(value)) for key, value in entries]


def subtree(prefix: int, depth: int, leaves: Sequence[tuple[bytes, bytes]]) -> TreeWrites:
    """Compute the subtree of all keys whose hashes begin with `prefix`; its node is `depth` levels below the root.

    `leaves` are `hashed` entries, sorted. Below the top-level cache, only the digest is returned, because its pages
    may depend on other keys. Raises `ValueError` if the leaves are not sorted or do not belong there.
    """
    if any(first[0] >= second[0] for first, second in pairwise(leaves)):
        raise ValueError("the keys are not sorted by hash")
    first, last = key_range(prefix, depth)
    if leaves and not first <= leaves[0][0] <= leaves[-1][0] <= last:
        raise ValueError("a key does not belong to this part of the tree")
    if depth > TOP_LEVELS:
        return TreeWrites(Digest(_put({}, prefix, depth, _with_changes(b"", leaves), None)[1]), (), ())
    pages, below = _below_top_levels(lambda number: None, leaves)
    nodes = _propagate(_NO_TOP_LEVELS, below, TOP_LEVELS - depth)
    return TreeWrites(Digest(nodes[-1][1]) if nodes else ZERO_DIGEST, tuple(sorted(pages.items())), tuple(nodes))


def is_branch(keys: int, depth: int) -> bool:
    """Whether a node with this number of keys at this depth is a branch."""
    return depth < TOP_LEVELS or (keys > LEAVES_MAX and depth < DEPTH_MAX)


def branch_digest(parts: bytes) -> bytes:
    """The digest of a branch. `parts` are the concatenated digests of its sixteen children."""
    return ZERO_DIGEST if parts == _NO_PARTS else _sha256(_BRANCH_NODE + parts).digest()


def key_range(prefix: int, depth: int) -> tuple[bytes, bytes]:
    """The first and the last key hash of a node."""
    rest = 8 * _DIGEST_BYTES - LEVEL_BITS * depth
    return (prefix << rest).to_bytes(32, "big"), ((prefix + 1 << rest) - 1).to_bytes(32, "big")


def page_number(prefix: int, depth: int) -> int:
    """The number of the page of this node."""
    return prefix << LEVEL_BITS * (DEPTH_MAX - depth + 1) | depth


def is_page(page: bytes) -> bool:
    """Whether these bytes have the form of a page."""
    if page[:1] == _BRANCH:
        return len(page) == _BRANCH_BYTES + _COUNTS.size
    return page[:1] == _LEAVES and len(page) > 1 and len(page) % _LEAF_BYTES == 1


def top_levels_over(pages_from: Callable[[int], Iterable[tuple[int, bytes]]]) -> TopLevels:
    """Rebuild the top-level cache from a store's pages. `pages_from(number)` yields pages from `number` on, in order.

    Raises `ValueError` for a page that belongs to no node.
    """
    top_levels = TopLevels()
    top_levels.apply(_lowest(pages_from))
    for index in reversed(range(FIRST_BELOW)):
        if (digest := branch_digest(top_levels.parts(index))) != ZERO_DIGEST:
            top_levels.apply([(index, digest)])
    return top_levels


def _lowest(pages_from: Callable[[int], Iterable[tuple[int, bytes]]]) -> Iterator[TopLevelEntry]:
    """The lowest cached level. Skips the pages below branches, so that few pages are read."""
    start: int | None = 0
    while start is not None:
        pages, start = pages_from(start), None
        for number, page in pages:
            prefix = number >> LEVEL_BITS * (DEPTH_MAX - TOP_LEVELS + 1)
            if number != page_number(prefix, TOP_LEVELS) or prefix >= PARTS**TOP_LEVELS:
                raise ValueError(f"page {number} belongs to no node")
            yield FIRST_BELOW + prefix, _node_digest(page)
            if page[:1] == _BRANCH:
                start = page_number(prefix + 1, TOP_LEVELS)
                break


def tree_rows(pages: Iterable[tuple[int, bytes]]) -> Iterator[tuple[bytes, bytes]]:
    """The pages as rows that can be compared with the database."""
    return ((number.to_bytes(8, "big"), page) for number, page in pages)


def _node_digest(page: bytes) -> bytes:
    return _sha256(_NODE + (page[:_BRANCH_BYTES] if page[:1] == _BRANCH else page)).digest()


def _below_top_levels(read: _PageReader, changes: Sequence[_Change]) -> tuple[_Pages, list[TopLevelEntry]]:
    """Apply sorted changes to the pages. Returns the changed pages, and the changes to the lowest cached level."""
    pages: _Pages = {}
    entries: list[TopLevelEntry] = []
    for top, part in groupby(changes, lambda change: change[0][:2]):
        prefix = int.from_bytes(top, "big")
        entries.append((FIRST_BELOW + prefix, _apply_changes(read, pages, prefix, TOP_LEVELS, list(part))[1]))
    return pages, entries


def _propagate(digests: bytes | bytearray, entries: list[TopLevelEntry], levels: int) -> list[TopLevelEntry]:
    """Propagate changed entries, sorted and of one level, up the cache. Returns all changes, the root last.

    `digests` is the top-level cache before the changes.
    """
    nodes = list(entries)
    for _ in range(levels):
        above: list[TopLevelEntry] = []
        at, end = 0, len(entries)
        while at < end:
            index = (entries[at][0] - 1) // PARTS
            copy_from = _DIGEST_BYTES * (PARTS * index + 1)
            stop = copy_from + _DIGEST_BYTES * PARTS
            # Concatenate unchanged and changed digests, because changing a copy in place takes twice as long.
            parts = b""
            while at < end and (offset := _DIGEST_BYTES * entries[at][0]) < stop:
                parts += digests[copy_from:offset] + entries[at][1]
                copy_from = offset + _DIGEST_BYTES
                at += 1
            above.append((index, branch_digest(parts + digests[copy_from:stop])))
        nodes += above
        entries = above
    return nodes


def _apply_changes(read: _PageReader, pages: _Pages, prefix: int, depth: int, changes: list[_Change]) -> _Summary:
    """Apply sorted changes, at least one, to a node, and put the changed pages into `pages`."""
    number = page_number(prefix, depth)
    page = read(number)
    if page is None or page[:1] == _LEAVES:
        leaves = _with_changes(b"" if page is None else page[1:], changes)
        return _put(pages, prefix, depth, leaves, page)
    parts = _parts(page)
    for part, group in groupby(changes, lambda change: _child_index(change[0], depth)):
        parts[part] = _apply_changes(read, pages, prefix * PARTS + part, depth + 1, list(group))
    if is_branch(sum(count for count, _ in parts), depth):
        return _put_branch(pages, number, parts)
    leaves = b""
    for part, (count, _) in enumerate(parts):
        below = page_number(prefix * PARTS + part, depth + 1)
        stored = read(below)
        child_page = pages.pop(below, stored)
        if count:
            assert child_page is not None, "a part with keys has a page"
            leaves += child_page[1:]
        if stored is not None:
            pages[below] = None
    return _put(pages, prefix, depth, leaves, page)


def _put(pages: _Pages, prefix: int, depth: int, leaves: bytes, before: bytes | None) -> _Summary:
    """Put a new node with these leaves, and the nodes below it, into `pages`."""
    number, count = page_number(prefix, depth), len(leaves) // _LEAF_BYTES
    if not is_branch(count, depth):
        page = _LEAVES + leaves if leaves else None
        if page != before:
            pages[number] = page
        return count, ZERO_DIGEST if page is None else _sha256(_NODE + page).digest()
    parts: list[_Summary] = [(0, ZERO_DIGEST)] * PARTS
    whole = [leaves[at : at + _LEAF_BYTES] for at in range(0, len(leaves), _LEAF_BYTES)]
    for part, group in groupby(whole, lambda leaf: _child_index(leaf, depth)):
        parts[part] = _put(pages, prefix * PARTS + part, depth + 1, b"".join(group), None)
    return _put_branch(pages, number, parts)


def _put_branch(pages: _Pages, number: int, parts: list[_Summary]) -> _Summary:
    digests, counts = b"".join(digest for _, digest in parts), [count for count, _ in parts]
    pages[number] = _BRANCH + digests + _COUNTS.pack(*counts)
    return sum(counts), branch_digest(digests)


def _parts(page: bytes) -> list[_Summary]:
    """The numbers of keys and the digests in a branch's page."""
    counts = _COUNTS.unpack_from(page, _BRANCH_BYTES)
    return [(count, page[at : at + _DIGEST_BYTES]) for count, at in zip(counts, _CHILD_OFFSETS, strict=True)]


_CHILD_OFFSETS = range(1, _BRANCH_BYTES, _DIGEST_BYTES)


def _with_changes(leaves: bytes, changes: Iterable[_Change]) -> bytes:
    for key, value in changes:
        at = _leaf_offset(leaves, key)
        after = at + _LEAF_BYTES if leaves[at : at + 32] == key else at
        leaves = leaves[:at] + (b"" if value is None else key + value) + leaves[after:]
    return leaves


def _leaf_offset(leaves: bytes, key: bytes) -> int:
    """The position of the key's leaf, or where it would be inserted."""
    low, high = 0, len(leaves) // _LEAF_BYTES
    while low < high:
        middle = (low + high) // 2
        if leaves[_LEAF_BYTES * middle : _LEAF_BYTES * middle + 32] < key:
            low = middle + 1
        else:
            high = middle
    return _LEAF_BYTES * low


@dataclass(frozen=True, slots=True)
class StateProof:
    """Proves a key's value under a state root, or that the key does not exist."""

    nodes: tuple[bytes, ...]
    """The bytes of the nodes from the root down to the leaves that contain the key, or would. The last one may be a
    branch whose child for the key is empty."""


def prove_key(tree: TreeReader, key: bytes) -> StateProof:
    """Make the proof for `key`, whether it exists or not."""
    hashed, prefix = key_hash(key), 0
    nodes: list[bytes] = []
    for depth in range(TOP_LEVELS):
        parts = tree.top_levels.parts(top_level_index(prefix, depth))
        if parts == _NO_PARTS:
            return StateProof(tuple(nodes))
        nodes.append(_BRANCH + parts)
        prefix = prefix * PARTS + _child_index(hashed, depth)
    depth = TOP_LEVELS
    while (page := tree.page(page_number(prefix, depth))) is not None:
        if page[:1] == _LEAVES:
            nodes.append(page)
            break
        nodes.append(page[:_BRANCH_BYTES])
        prefix = prefix * PARTS + _child_index(hashed, depth)
        depth += 1
    return StateProof(tuple(nodes))


def verify_key(root: Digest, key: bytes, value: bytes | None, proof: StateProof) -> bool:
    """Whether the key has this value under `root`. None means that it does not exist."""
    hashed, expected = key_hash(key), bytes(root)
    if len(proof.nodes) > DEPTH_MAX + 1:
        return False
    for depth, node in enumerate(proof.nodes):
        if _sha256(_NODE + node).digest() != expected:
            return False
        if node[:1] == _LEAVES:
            at = 1 + _leaf_offset(node[1:], hashed)
            leaf_value = node[at + 32 : at + _LEAF_BYTES] if node[at : at + 32] == hashed else None
            return depth == len(proof.nodes) - 1 and leaf_value == (None if value is None else _value_hash(value))
        at = _CHILD_OFFSETS[_child_index(hashed, depth)]
        expected = node[at : at + _DIGEST_BYTES]
    return value is None and expected == ZERO_DIGEST


def _child_index(key: bytes, depth: int) -> int:
    """The child of a node at this depth to which a key's hash, or a leaf, belongs."""
    byte = key[depth // 2]
    return byte % PARTS if depth % 2 else byte // PARTS


def key_hash(key: bytes) -> bytes:
    """The key's hash, whose bits determine its position in the tree."""
    return _sha256(_KEY + key).digest()


def _value_hash(value: bytes) -> bytes:
    return _sha256(_VALUE + value).digest()
