"""Hashes, signatures, encryption and Merkle trees.

SHA-256 with domain separation, Ed25519 by libsodium, HPKE by `cryptography`. Only the Merkle tree of RFC 6962 is our
own code. Key files and random numbers are in `node.edge`.
"""

from node.base.crypto.hashing import digest
from node.base.crypto.merkle import (
    MerkleTree,
    leaf_hash,
    merkle_root,
    merkle_root_of_hashes,
    node_hash,
    prove,
    prove_sides,
    verify_range,
)
from node.base.crypto.sealing import SealError, open_sealed, open_sealed_with_any, seal
from node.base.crypto.signing import Ed25519Signer, signature_cache_key, verify

__all__ = [
    "Ed25519Signer",
    "MerkleTree",
    "SealError",
    "digest",
    "leaf_hash",
    "merkle_root",
    "merkle_root_of_hashes",
    "node_hash",
    "open_sealed",
    "open_sealed_with_any",
    "prove",
    "prove_sides",
    "seal",
    "signature_cache_key",
    "verify",
    "verify_range",
]
