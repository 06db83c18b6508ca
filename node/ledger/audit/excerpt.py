"""Proves the result of a query on the state, including that nothing was left out of it.

The prover runs the query and proves every key that it reads, whether the key exists or not. The verifier runs the same
query on the proven entries, and fails if it reads any other key. Only the newest header and the trust path are needed,
so this also works on a ledger that was pruned or began with a snapshot.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from node.base import crypto
from node.base.ports import ChainReader, StateReader, Verifier
from node.base.types import Genesis
from node.ledger import system
from node.ledger.audit.proof import ProvenEntry
from node.ledger.errors import Untrusted
from node.ledger.light_client import Trusted, TrustPath, build_path, verify_path
from node.ledger.state import Readable
from node.ledger.tree import key_hash, prove_key, verify_key


@dataclass(frozen=True, slots=True)
class Excerpt:
    """Some entries of the state after one final block, with their proofs."""

    path: TrustPath
    entries: tuple[ProvenEntry, ...]
    """Sorted by the keys' hashes, so that neighbours share tree nodes and the excerpt compresses well."""


class _Reads:
    """A state that remembers what was read from it."""

    def __init__(self, get: Callable[[bytes], bytes | None]) -> None:
        self._get = get
        self.values: dict[bytes, bytes | None] = {}

    def get(self, key: bytes) -> bytes | None:
        self.values[key] = self._get(key)
        return self.values[key]

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        raise AssertionError("the state tree is ordered by hash, so it cannot prove that a scan is complete")


def prove_query(state: StateReader, chain: ChainReader, query: Callable[[Readable], object]) -> Excerpt:
    """Prove everything that `query` reads from the newest state. Raises `Unprovable`."""
    reads = _Reads(state.get)
    query(reads)
    path = build_path(system.set_history(state), chain.certified_header, chain.height())
    keys = sorted(reads.values, key=key_hash)
    return Excerpt(path, tuple(ProvenEntry(key, reads.values[key], prove_key(state, key)) for key in keys))


def verify_query[T](
    genesis: Genesis, excerpt: Excerpt, query: Callable[[Readable], T], verify: Verifier = crypto.verify
) -> tuple[Trusted, T]:
    """Run `query` on an excerpt. Returns the header that the result is valid for, and the result.

    Raises `Untrusted` unless the header follows from the genesis, and the excerpt proves exactly the keys that the
    query reads.
    """
    trusted = verify_path(genesis, excerpt.path, verify)
    entries = {entry.key: entry for entry in excerpt.entries}

    def proven(key: bytes) -> bytes | None:
        entry = entries.get(key)
        if entry is None:
            raise Untrusted(f"the proof omits the ledger record {key.decode()}")
        if not verify_key(trusted.header.state_root, key, entry.value, entry.proof):
            raise Untrusted(f"the record {key.decode()} does not match the state that the members signed")
        return entry.value

    reads = _Reads(proven)
    result = query(reads)
    if len(reads.values) != len(excerpt.entries):
        raise Untrusted("the proof contains duplicate or unrelated ledger records")
    return trusted, result
