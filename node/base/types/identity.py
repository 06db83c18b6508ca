"""Organisations and their keys: member cards, the genesis that all founders sign, and the voting member set.

A member card is an organisation's signed list of its public keys and addresses.
"""

import re
from dataclasses import dataclass
from functools import cached_property

from node.base.codec import encode, versioned
from node.base.crypto import digest
from node.base.names import Digest, Height, OrgId, PublicKey, Signature

PROTOCOL_VERSION = 8
"""The latest version of the ledger's rules, at which new networks start. See `node.ledger.protocol`."""

CEL_VERSION = "0.1.3"
"""The version of cel-expr-python with which new chains evaluate contracts."""

_CEL_VERSION = re.compile(r"[0-9a-z.+-]{1,32}\Z")

TLS_DOMAIN = "member.lepton.internal"
"""Each TLS certificate has a unique DNS name below this one. Peers are recognised by the certificate's bytes, not by
its name. The name only lets a caller choose between two certificates while a key is renewed."""


@dataclass(frozen=True, slots=True)
class CardBody:
    """An organisation's public keys and addresses, signed with its organisation key."""

    org: OrgId
    sequence: int
    """The sequence number, from 1. The card with the highest number is the current one."""
    organisation_key: PublicKey
    """Ed25519; signs cards and the genesis. The daemon does not have its private key."""
    node_key: PublicKey
    """Ed25519; signs transactions and votes."""
    data_key: PublicKey
    """X25519; others encrypt for this organisation with it."""
    tls_certificate: bytes
    """The whole self-signed P-256 certificate, DER."""
    tls_until_ms: int
    """When the certificate expires, by block time. After that the organisation may only renew its keys. The certificate
    itself has no expiry date, because gRPC would then refuse the connection that the renewal needs."""
    addresses: tuple[str, ...]
    """Addresses (`host:port`) at which others reach the daemon, best first."""


@dataclass(frozen=True, slots=True)
class Card:
    """A card with its organisation's signature over `card_signing_bytes`."""

    body: CardBody
    signature: Signature


def card_signing_bytes(body: CardBody) -> bytes:
    """The bytes that the organisation key signs. They name no chain, because cards exist before the chain."""
    return b"lepton/card\x00" + encode(body)


def endorsement_signing_bytes(body: CardBody) -> bytes:
    """The bytes that the old organisation key signs to approve a card with a new organisation key."""
    return b"lepton/endorsement\x00" + encode(body)


def is_cel_version(text: str) -> bool:
    """Whether the text can be a version of cel-expr-python."""
    return _CEL_VERSION.match(text) is not None


@dataclass(frozen=True)
class Parameters:
    """Settings that are the same for all members. They are part of the genesis, and so of the chain's id."""

    block_bytes_max: int = 1 << 20
    block_transactions_max: int = 2_000
    organisation_transactions_max: int = 1_000
    """The per-organisation limit in one block, which leaves room for the others."""
    round_timeout_ms: int = 1_000
    """The time-out of round 0. It doubles with each round."""
    round_timeout_max_ms: int = 16_000
    time_tolerance_ms: int = 10_000
    """How much the time of a newly built block may differ from a member's clock."""
    heartbeat_ms: int = 600_000
    """An idle network produces an empty block after this time, to show that it is live."""
    motion_ms: int = 7 * 24 * 3_600_000
    """How long an open motion collects supporters, by block time."""
    cel_version: str = CEL_VERSION
    """The version of cel-expr-python that evaluates contracts. Another version may decide differently."""
    suspend_equivocators: bool = True
    """Whether proof of equivocation (signing two conflicting votes) suspends a member without a motion."""

    @cached_property
    def digest(self) -> Digest:
        """The digest for block headers."""
        return Digest(digest("lepton/parameters", encode(self)))


@versioned("protocol")
@dataclass(frozen=True)
class GenesisBody:
    """What all founders sign."""

    name: str
    time_ms: int
    cards: tuple[Card, ...]
    """In ascending order of organisation."""
    parameters: Parameters
    protocol: int = PROTOCOL_VERSION
    """The protocol version of the first block."""

    @cached_property
    def digest(self) -> Digest:
        """The chain's id."""
        return Digest(digest("lepton/genesis", encode(self)))


@dataclass(frozen=True, slots=True)
class Predecessor:
    """The last block of the chain that a refounded network continues."""

    chain: Digest
    height: Height
    block: Digest
    carried_root: Digest
    """The root of the state that was carried over."""


@dataclass(frozen=True, kw_only=True)
class SuccessorBody(GenesisBody):
    """The genesis of a refounded network. It lacks the state, because outsiders get it to verify proofs."""

    predecessor: Predecessor

    @cached_property
    def digest(self) -> Digest:
        """The chain's id."""
        return Digest(digest("lepton/successor", encode(self, GenesisBody) + encode(self.predecessor)))


def predecessor_of(body: GenesisBody) -> Predecessor | None:
    """None unless the network was refounded."""
    return body.predecessor if isinstance(body, SuccessorBody) else None


@dataclass(frozen=True, slots=True)
class Genesis:
    """A genesis with the signatures of all founders' organisation keys, in the order of the cards."""

    body: GenesisBody
    signatures: tuple[Signature, ...]


def chain_id(body: GenesisBody) -> Digest:
    """The chain's id. It is part of everything that is signed, so that no signature is valid on another chain."""
    return body.digest


def genesis_signing_bytes(body: GenesisBody) -> bytes:
    """The bytes that each founder's organisation key signs."""
    return b"lepton/genesis\x00" + chain_id(body)


@dataclass(frozen=True, slots=True)
class Member:
    """An organisation that votes, with its current key."""

    org: OrgId
    node_key: PublicKey


@dataclass(frozen=True)
class MemberSet:
    """The members that vote at one height, in ascending order of organisation."""

    members: tuple[Member, ...]

    @cached_property
    def keys(self) -> dict[OrgId, PublicKey]:
        """Each member's node key."""
        return {member.org: member.node_key for member in self.members}

    @cached_property
    def orgs(self) -> tuple[OrgId, ...]:
        """The members' names, ascending."""
        return tuple(member.org for member in self.members)

    @cached_property
    def digest(self) -> Digest:
        """The digest for block headers."""
        return Digest(digest("lepton/members", encode(self)))

    @property
    def quorum(self) -> int:
        """Strictly more than two thirds: floor(2n/3) + 1 for every n.

        Not 2f + 1, with which the chain could fork if n is not 3f + 1.
        """
        return 2 * len(self.members) // 3 + 1

    @property
    def faults_max(self) -> int:
        """The number of Byzantine members tolerated: f = floor((n - 1) / 3)."""
        return (len(self.members) - 1) // 3

    def proposer(self, height: int, round_: int) -> OrgId:
        """The proposer, chosen round-robin: the member at index (height + round) mod n."""
        return self.members[(height + round_) % len(self.members)].org


def member_set_digest(members: MemberSet) -> Digest:
    """The digest of a member set for block headers."""
    return members.digest


def parameters_digest(parameters: Parameters) -> Digest:
    """The digest of the chain's parameters for block headers."""
    return parameters.digest
