"""Hashes, signatures, encryption and Merkle trees.

SHA-256 with domain separation, Ed25519 by libsodium, X25519 and HPKE by `cryptography`. Only the Merkle tree of
RFC 6962 is our own code. Key files and random numbers are in `node.edge`.
"""

from node.base.crypto.hashing import digest
from node.base.crypto.key_exchange import EXCHANGE_KEY_BYTES, exchange_public_key, is_exchange_key, shared_secret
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
    "EXCHANGE_KEY_BYTES",
    "Ed25519Signer",
    "MerkleTree",
    "SealError",
    "digest",
    "exchange_public_key",
    "is_exchange_key",
    "leaf_hash",
    "merkle_root",
    "merkle_root_of_hashes",
    "node_hash",
    "open_sealed",
    "open_sealed_with_any",
    "prove",
    "prove_sides",
    "seal",
    "shared_secret",
    "signature_cache_key",
    "verify",
    "verify_range",
]
