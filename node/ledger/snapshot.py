"""State snapshots whose chunks can be verified independently.

The state tree is divided into subtrees, called parts, each small enough to be sent as one chunk. A snapshot's head
lists the digests of all parts, which hash to the state root in a certified header. A chunk contains a part's keys and
values, which hash to the part's digest.

The division depends only on the state, so all members create the same snapshot at a height, and chunks can be fetched
from any of them.
"""

from array import array
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, groupby

from node.base import crypto
from node.base.codec import DecodeError, decode, encode
from node.base.ports import Verifier, Writes
from node.base.top_levels import LEVEL_BITS, PARTS, TOP_LEVELS, TopLevelEntry, top_level_index
from node.base.types import (
    CertifiedBlock,
    Digest,
    Genesis,
    Height,
    Receipt,
    certificate_digest,
    receipts_root,
    transactions_root,
)
from node.ledger.certificates import verify_final
from node.ledger.errors import Untrusted
from node.ledger.light_client import Trusted, TrustPath, verify_path
from node.ledger.tree import DEPTH_MAX, branch_digest, hashed, is_branch, subtree

_COUNTED = PARTS**TOP_LEVELS
"""The number of nodes at the lowest level of the top-level cache. Keys and bytes are counted for each."""
PARTS_MAX = 2 * _COUNTED
CHUNK_BYTES = 512 << 10
"""Larger parts are split into sixteen, down to the lowest level of the top-level cache."""
CROWDED_BYTES = 8 << 20
"""Below that level, only parts larger than this are divided. That happens in states of hundreds of gigabytes, or if a
member chooses names whose hashes are all in one part. Without it, such a chunk could not be sent."""
CHUNK_BYTES_MAX = 16 << 20
"""The maximum size of a chunk."""
HEAD_BYTES_MAX = 32 << 20
ENTRY_BYTES = 8
"""The size of an entry without its key and value."""


@dataclass(frozen=True, slots=True)
class Subtree:
    """The subtree with all keys whose hash begins with `prefix`; its node is `depth` levels below the root."""

    prefix: int
    depth: int
    digest: Digest


@dataclass(frozen=True, slots=True)
class StateEntry:
    """A key of the state and its value."""

    key: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class Chunk:
    """A part's entries, sorted by the hash of the key."""

    entries: tuple[StateEntry, ...]


@dataclass(frozen=True, slots=True)
class SnapshotHead:
    """The snapshot's block, the proof of that block, and the digests of all parts in order."""

    path: TrustPath
    certified: CertifiedBlock
    receipts: tuple[Receipt, ...]
    parts: tuple[Subtree, ...]

    @property
    def height(self) -> Height:
        """The height of the snapshot's block."""
        return self.certified.block.header.height


Measure = Callable[[int, int], tuple[int, int]]
"""Called with prefix and depth; returns the number of keys in that part, and their size by `entry_bytes`."""


def entry_bytes(key: bytes, value: bytes) -> int:
    """The approximate size of an entry in a chunk."""
    return len(key) + len(value) + ENTRY_BYTES


class Sizes:
    """Counts keys and bytes by the first bits of the keys' hashes, and divides the tree into parts."""

    def __init__(self) -> None:
        # Arrays instead of lists: a list's many small integers fragment the memory, so that each snapshot made the
        # process larger.
        self._bytes = array("Q", bytes(8 * _COUNTED))
        self._keys = array("Q", bytes(8 * _COUNTED))

    def add(self, key_hash: bytes, key: bytes, value: bytes) -> None:
        """Count one key."""
        at = int.from_bytes(key_hash[:4], "big") >> 32 - LEVEL_BITS * TOP_LEVELS
        self._bytes[at] += entry_bytes(key, value)
        self._keys[at] += 1

    def cuts(
        self, below: Measure, chunk_bytes: int = CHUNK_BYTES, crowded_bytes: int = CROWDED_BYTES
    ) -> Iterator[tuple[int, int]]:
        """Prefix and depth of each part, in order. `below` measures parts that are not counted here."""
        bytes_, keys = (array("Q", accumulate(counts, initial=0)) for counts in (self._bytes, self._keys))

        def counted(prefix: int, depth: int) -> tuple[int, int]:
            shift = LEVEL_BITS * (TOP_LEVELS - depth)
            start, stop = prefix << shift, prefix + 1 << shift
            return keys[stop] - keys[start], bytes_[stop] - bytes_[start]

        stack = [(0, 0)]
        while stack:
            prefix, depth = stack.pop()
            count, size = (counted if depth <= TOP_LEVELS else below)(prefix, depth)
            is_small = size <= (chunk_bytes if depth < TOP_LEVELS else crowded_bytes)
            if is_small or count < 2 or not is_branch(count, depth):
                yield prefix, depth
            else:
                stack += [(prefix * PARTS + part, depth + 1) for part in reversed(range(PARTS))]


def upper_nodes(parts: Sequence[Subtree]) -> tuple[Digest, list[TopLevelEntry]]:
    """The state root, and the cached nodes above the parts. Raises `Untrusted` if parts are missing or overlap."""
    rest = iter(parts)
    nodes: list[TopLevelEntry] = []
    waiting = next(rest, None)

    def walk(prefix: int, depth: int) -> Digest:
        nonlocal waiting
        if waiting is None or depth > DEPTH_MAX:
            raise Untrusted("the snapshot's parts leave a gap")
        if (waiting.prefix, waiting.depth) == (prefix, depth):
            digest, waiting = waiting.digest, next(rest, None)
            return digest
        below = [walk(prefix * PARTS + part, depth + 1) for part in range(PARTS)]
        branch = Digest(branch_digest(b"".join(below)))
        if depth < TOP_LEVELS:
            nodes.append((top_level_index(prefix, depth), branch))
        return branch

    root = walk(0, 0)
    if waiting is not None:
        raise Untrusted("the snapshot's parts overlap")
    return root, nodes


def verify_head(genesis: Genesis, head: SnapshotHead, verify: Verifier = crypto.verify) -> Trusted:
    """Raises `Untrusted` unless:

    - the path proves the block's header, and the block's certificate is valid;
    - transactions and receipts match the header's roots;
    - the parts hash to the header's state root.
    """
    if len(head.parts) > PARTS_MAX:
        raise Untrusted(f"the snapshot has {len(head.parts)} parts; the limit is {PARTS_MAX}")
    trusted = verify_path(genesis, head.path, verify)
    block, certificate = head.certified.block, head.certified.certificate
    if block.header != trusted.header or certificate.block != block.digest or certificate.height != head.height:
        raise Untrusted("the snapshot's block does not match its trust path")
    if reason := verify_final(trusted.chain, trusted.members, certificate, verify):
        raise Untrusted(f"the snapshot's block is not final: {reason}")
    check_body(head.certified, head.receipts)
    if upper_nodes(head.parts)[0] != trusted.header.state_root:
        raise Untrusted("the snapshot's parts do not match the header's state root")
    return trusted


def check_body(certified: CertifiedBlock, receipts: Sequence[Receipt]) -> None:
    """Raise `Untrusted` unless the transactions, the parent's certificate and the receipts match the header."""
    block = certified.block
    if transactions_root(block.transactions) != block.header.transactions_root:
        raise Untrusted(f"the transactions of block {block.header.height} do not match its header")
    if certificate_digest(block.last_certificate) != block.header.last_certificate:
        raise Untrusted(f"the parent certificate in block {block.header.height} does not match its header")
    if receipts_root(receipts) != block.header.receipts_root or len(receipts) != len(block.transactions):
        raise Untrusted(f"the receipts of block {block.header.height} do not match its header")


def parts_digest(parts: Sequence[Subtree]) -> Digest:
    """Identifies a snapshot of a height. Heads cannot be compared, because members' certificates may differ."""
    return Digest(crypto.digest("lepton/snapshot", encode(tuple(parts), tuple[Subtree, ...])))


def decode_head(data: bytes) -> SnapshotHead:
    """Decode a head without verifying it. Raises `Untrusted` if it is damaged."""
    try:
        return decode(SnapshotHead, data)
    except DecodeError as error:
        raise Untrusted(f"the snapshot's head is damaged: {error}") from error


def encode_chunk(entries: Sequence[tuple[bytes, bytes]]) -> bytes:
    """A chunk in canonical bytes."""
    return encode(Chunk(tuple(StateEntry(key, value) for key, value in entries)))


def chunk_writes(part: Subtree, data: bytes) -> Writes:
    """The writes of a chunk to the state and its tree. Raises `Untrusted` if it is not the chunk of this part."""
    return _verify_chunk(part, data)[0]


def _verify_chunk(part: Subtree, data: bytes) -> tuple[Writes, list[tuple[bytes, bytes]]]:
    """Verify a chunk. Returns its writes, and the leaves of its keys."""
    try:
        entries = [(entry.key, entry.value) for entry in decode(Chunk, data).entries]
        leaves = hashed(entries)
        tree = subtree(part.prefix, part.depth, leaves)
    except ValueError as error:  # DecodeError is one
        raise Untrusted(f"a chunk is damaged: {error}") from error
    if tree.root != part.digest:
        raise Untrusted("a chunk does not match its digest in the snapshot's head")
    if part.depth > TOP_LEVELS:
        return Writes(tuple(sorted(entries)), ()), leaves
    return Writes(tuple(sorted(entries)), tree.pages, tree.top_levels), leaves


def all_writes(parts: Sequence[Subtree], chunks: Iterator[bytes]) -> Iterator[Writes]:
    """Verify all chunks and yield their writes, which together make up the state and its tree.

    Raises `Untrusted` if a chunk is wrong, missing or superfluous.
    """
    for prefix, group in groupby(parts, _counted_in):
        crowded: list[tuple[bytes, bytes]] = []
        for part in group:
            data = next(chunks, None)
            if data is None:
                raise Untrusted("the snapshot has fewer chunks than parts")
            writes, leaves = _verify_chunk(part, data)
            yield writes
            if part.depth > TOP_LEVELS:
                crowded += leaves
        if crowded:
            tree = subtree(prefix, TOP_LEVELS, crowded)
            yield Writes((), tree.pages, tree.top_levels)
    if next(chunks, None) is not None:
        raise Untrusted("the snapshot has more chunks than parts")
    yield Writes((), (), tuple(upper_nodes(parts)[1]))


def _counted_in(part: Subtree) -> int:
    """The node at the lowest cached level that contains the beginning of the part."""
    shift = LEVEL_BITS * (part.depth - TOP_LEVELS)
    return part.prefix >> shift if shift > 0 else part.prefix << -shift
