"""Makes and verifies proofs of transactions and of values in the state. To verify one, the genesis file is enough.

A proof consists of a trust path to a header, and of a Merkle proof under one of the header's roots: for a transaction
and its receipt (trees of RFC 6962), or for a key of the state.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from node.base import crypto
from node.base.codec import encode
from node.base.crypto import leaf_hash, node_hash, prove_sides
from node.base.ports import ChainReader, StateReader, Verifier
from node.base.types import Digest, Genesis, Height, Receipt, Transaction
from node.ledger import system
from node.ledger.errors import Unprovable, Untrusted
from node.ledger.light_client import Trusted, TrustPath, build_path, verify_path
from node.ledger.tree import StateProof, prove_key, verify_key

DEPTH_MAX = 64
"""The maximum length of a Merkle path, more than any real tree needs."""


@dataclass(frozen=True, slots=True)
class Sibling:
    """A sibling in a Merkle proof."""

    is_left: bool
    digest: Digest


@dataclass(frozen=True, slots=True)
class ProvenTransaction:
    """A transaction and its receipt, with Merkle proofs."""

    transaction: Transaction
    transaction_audit: tuple[Sibling, ...]
    """The audit path of RFC 6962, from the leaf to the header's transaction root."""
    receipt: Receipt
    receipt_audit: tuple[Sibling, ...]


@dataclass(frozen=True, slots=True)
class TransactionProof:
    """Proves that a transaction is in a final block, and its outcome."""

    path: TrustPath
    entry: ProvenTransaction


@dataclass(frozen=True, slots=True)
class StateKeyProof:
    """Proves a key's value in the state after a final block, or that it has none."""

    path: TrustPath
    key: bytes
    value: bytes | None
    proof: StateProof


Proof = TransactionProof | StateKeyProof


def prove_transaction(state: StateReader, chain: ChainReader, id_: Digest) -> TransactionProof:
    """Raises `Unprovable` if the transaction, its block or a header of the path is not stored."""
    record = chain.transaction(id_)
    if record is None:
        raise Unprovable(f"transaction {id_.hex()} is not in any block that this member stores")
    certified, receipts = chain.block(record.height), chain.receipts(record.height)
    if certified is None or receipts is None:
        raise Unprovable(f"this member does not store block {record.height}; ask another member")
    (entry,) = entries_of(certified.block.transactions, receipts, [record.index])
    return TransactionProof(build_path(system.set_history(state), chain.certified_header, record.height), entry)


def entries_of(
    transactions: Sequence[Transaction], receipts: Sequence[Receipt], indices: Sequence[int]
) -> tuple[ProvenTransaction, ...]:
    """The transactions with these indices in a block, with their receipts and Merkle proofs."""
    audits = _audits([transaction.encoded for transaction in transactions], indices)
    receipt_audits = _audits([receipt.encoded for receipt in receipts], indices)
    return tuple(
        ProvenTransaction(transactions[index], audit, receipts[index], receipt_audit)
        for index, audit, receipt_audit in zip(indices, audits, receipt_audits, strict=True)
    )


def prove_state(state: StateReader, chain: ChainReader, key: bytes) -> StateKeyProof:
    """Prove the key's value after the newest block. Raises `Unprovable` if there is no block yet."""
    height = chain.height()
    if height == 0:
        raise Unprovable("there is no block yet, so there is no signed state to prove")
    path = build_path(system.set_history(state), chain.certified_header, Height(height))
    return StateKeyProof(path, key, state.get(key), prove_key(state, key))


def verify_proof(genesis: Genesis, proof: Proof, verify: Verifier = crypto.verify) -> Trusted:
    """Verify a proof. Returns the header that it is about, and the members at its height. Raises `Untrusted`."""
    trusted = verify_path(genesis, proof.path, verify)
    if isinstance(proof, StateKeyProof):
        if not verify_key(trusted.header.state_root, proof.key, proof.value, proof.proof):
            raise Untrusted("the key's value does not match the header's state root")
        return trusted
    check_entry(trusted, proof.entry)
    return trusted


def check_entry(trusted: Trusted, entry: ProvenTransaction) -> None:
    """Raise `Untrusted` unless transaction and receipt are at the same position in the trusted header's block."""
    if entry.transaction.body.chain != trusted.chain or entry.receipt.transaction != entry.transaction.id:
        raise Untrusted("the receipt does not belong to this transaction")
    if _root(entry.transaction.encoded, entry.transaction_audit) != trusted.header.transactions_root:
        raise Untrusted("the transaction does not match the header's transaction root")
    if _root(encode(entry.receipt), entry.receipt_audit) != trusted.header.receipts_root:
        raise Untrusted("the receipt does not match the header's receipts root")
    if [at.is_left for at in entry.transaction_audit] != [at.is_left for at in entry.receipt_audit]:
        raise Untrusted("the transaction and the receipt are at different positions in the block")


def _audits(leaves: Sequence[bytes], indices: Sequence[int]) -> list[tuple[Sibling, ...]]:
    return [
        tuple(Sibling(is_left, Digest(sibling)) for is_left, sibling in sides) for sides in prove_sides(leaves, indices)
    ]


def _root(leaf: bytes, audit: Sequence[Sibling]) -> bytes:
    if len(audit) > DEPTH_MAX:
        raise Untrusted(f"the Merkle path has {len(audit)} steps; the limit is {DEPTH_MAX}")
    node = leaf_hash(leaf)
    for sibling in audit:
        node = node_hash(sibling.digest, node) if sibling.is_left else node_hash(node, sibling.digest)
    return node
