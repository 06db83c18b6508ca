"""Transactions, blocks, receipts, events."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

from node.base.codec import caches_encoding, encode
from node.base.crypto import digest, merkle_root
from node.base.names import Digest, Height, OrgId, Signature
from node.base.types.consensus import Certificate

HEADER_VERSION = 2
TRANSACTION_BYTES_MAX = 64 << 10
NONCE_WINDOW = 1_024
_SIGNING_TAG = b"lepton/transaction\x00"


@dataclass(frozen=True, slots=True)
class TransactionBody:
    """An organisation's call of a contract, which it signs with its node key."""

    chain: Digest
    org: OrgId
    nonce: int
    """Prevents replays: each nonce is accepted once. Gaps are allowed, but a nonce that is `NONCE_WINDOW` or more below
    the highest one is rejected."""
    valid_until_ms: int
    """The latest block time at which it may be included."""
    contract: str
    method: str
    payload: bytes


@caches_encoding
@dataclass(frozen=True)
class Transaction:
    """A signed transaction."""

    body: TransactionBody
    signature: Signature

    @cached_property
    def id(self) -> Digest:
        """The digest of what is signed; the signature is not part of it."""
        return Digest(digest("lepton/transaction", self._encoded_body))

    @cached_property
    def encoded(self) -> bytes:
        """The encoding of body and signature, which is a leaf of the transaction tree."""
        return encode(self)

    @property
    def signed(self) -> bytes:
        """The same as `transaction_signing_bytes` of the body."""
        return _SIGNING_TAG + self._encoded_body

    @property
    def _encoded_body(self) -> bytes:
        # The signature comes last and has a fixed size.
        return self.encoded[: -len(self.signature)]


def transaction_signing_bytes(body: TransactionBody) -> bytes:
    """The bytes that the node key signs."""
    return _SIGNING_TAG + encode(body)


@dataclass(frozen=True)
class Header:
    """What the members vote on. It contains no round or votes, so a re-proposed block keeps its digest."""

    version: int
    chain: Digest
    height: Height
    time_ms: int
    parent: Digest
    last_certificate: Digest
    """The digest of the parent's certificate, which is in this block; zero at height 1."""
    transactions_root: Digest
    state_root: Digest
    """The root of the state after this block."""
    receipts_root: Digest
    members: Digest
    """The members that vote at this height."""
    next_members: Digest
    """The members that vote at the next height."""
    parameters: Digest
    author: OrgId

    @cached_property
    def digest(self) -> Digest:
        """The block's digest."""
        return Digest(digest("lepton/header", encode(self)))


def header_digest(header: Header) -> Digest:
    """The block's digest."""
    return header.digest


@dataclass(frozen=True)
class Block:
    """A header with its transactions and the parent's certificate (None at height 1)."""

    header: Header
    transactions: tuple[Transaction, ...]
    last_certificate: Certificate | None

    @cached_property
    def digest(self) -> Digest:
        """The digest of the header."""
        return header_digest(self.header)


@dataclass(frozen=True, slots=True)
class Event:
    """Something that a contract reports to daemons, operators and auditors."""

    contract: str
    name: str
    body: bytes


@caches_encoding
@dataclass(frozen=True)
class Receipt:
    """The outcome of a transaction. A refused one changes nothing, except that its nonce is used."""

    transaction: Digest
    accepted: bool
    code: str
    """`ok`, or an error code such as `unknown-method`."""
    reason: str
    """The error message; empty if accepted."""
    events: tuple[Event, ...]

    @cached_property
    def encoded(self) -> bytes:
        """The encoding, which is a leaf of the receipt tree."""
        return encode(self)


def transactions_root(transactions: Sequence[Transaction]) -> Digest:
    """The RFC 6962 root over the transactions with their signatures."""
    return Digest(merkle_root([transaction.encoded for transaction in transactions]))


def receipts_root(receipts: Sequence[Receipt]) -> Digest:
    """The RFC 6962 root over the receipts, in the order of the block."""
    return Digest(merkle_root([receipt.encoded for receipt in receipts]))
