"""A state in memory cut into a snapshot's parts and chunks, as the production cuts the one on disk."""

from collections.abc import Mapping

from node.ledger.snapshot import CHUNK_BYTES, CROWDED_BYTES, Sizes, Subtree, encode_chunk, entry_bytes
from node.ledger.tree import hashed, key_hash, key_range, subtree


def cut(
    values: Mapping[bytes, bytes], chunk_bytes: int = CHUNK_BYTES, crowded_bytes: int = CROWDED_BYTES
) -> tuple[tuple[Subtree, ...], tuple[bytes, ...]]:
    """The parts, and the chunk of each."""
    entries = sorted(values.items(), key=lambda entry: key_hash(entry[0]))
    sizes = Sizes()
    for key, value in entries:
        sizes.add(key_hash(key), key, value)

    def inside(prefix: int, depth: int) -> list[tuple[bytes, bytes]]:
        first, last = key_range(prefix, depth)
        return [entry for entry in entries if first <= key_hash(entry[0]) <= last]

    def measure(prefix: int, depth: int) -> tuple[int, int]:
        found = inside(prefix, depth)
        return len(found), sum(entry_bytes(key, value) for key, value in found)

    parts, chunks = [], []
    for prefix, depth in sizes.cuts(measure, chunk_bytes, crowded_bytes):
        found = inside(prefix, depth)
        parts.append(Subtree(prefix, depth, subtree(prefix, depth, hashed(found)).root))
        chunks.append(encode_chunk(found))
    return tuple(parts), tuple(chunks)
