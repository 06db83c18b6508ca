"""The record that the founders of a successor pass between them, and its verification.

It goes round twice. First each founder retires the old chain, and replaces the record's snapshot if it holds a higher
block. Once all have retired, each signs the successor that follows from that snapshot.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from node.base.codec import encode
from node.base.crypto import verify
from node.base.ports import Writes
from node.base.types import (
    ALL_PREPARED,
    Certificate,
    CertifiedBlock,
    Digest,
    Genesis,
    Header,
    Height,
    MemberSet,
    OrgId,
    Signature,
    SignedBy,
    VoteKind,
    genesis_signing_bytes,
    vote_signing_bytes,
)
from node.ledger import system
from node.ledger.errors import RefoundingRefused, Untrusted
from node.ledger.memory import MemoryState
from node.ledger.refounding.successor import Successor, derive_successor
from node.ledger.snapshot import SnapshotHead, all_writes, verify_head


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A certified block with the whole state after it."""

    head: SnapshotHead
    chunks: tuple[bytes, ...]

    @property
    def header(self) -> Header:
        return self.head.certified.block.header


@dataclass(frozen=True, slots=True)
class Retirement:
    """A founder's statement that it has retired the old chain, and holds no block above `height`."""

    org: OrgId
    height: Height
    signature: Signature
    """By its organisation key, over `retirement_signing_bytes`."""


@dataclass(frozen=True, slots=True)
class Endorsement:
    """A founder's signatures of the successor."""

    org: OrgId
    genesis: Signature
    """By its organisation key."""
    block: Signature
    """Its node key's prepare vote for the first block."""


@dataclass(frozen=True, slots=True)
class Record:
    """The state of a refounding. Nothing in it is trusted before `verify_record`."""

    founders: tuple[OrgId, ...]
    snapshot: Snapshot
    retirements: tuple[Retirement, ...] = ()
    endorsements: tuple[Endorsement, ...] = ()
    reset_ms: int | None = None
    """The successor's time, if the founders set it back."""

    def missing(self, entries: Iterable[Retirement | Endorsement]) -> tuple[OrgId, ...]:
        """The founders that have none of these entries."""
        return tuple(sorted({*self.founders} - {entry.org for entry in entries}))


@dataclass(frozen=True, slots=True)
class Verified:
    """What follows from a valid record."""

    members: MemberSet
    """The old chain's last members."""
    successor: Successor


def retirement_signing_bytes(
    chain: Digest, founders: tuple[OrgId, ...], height: Height, reset_ms: int | None = None
) -> bytes:
    """The bytes that a founder's organisation key signs when it retires `chain`."""
    reset = b"" if reset_ms is None else encode(reset_ms, int)
    return b"lepton/retirement\x00" + chain + encode(founders, tuple[OrgId, ...]) + encode(height, int) + reset


def block_signing_bytes(successor: Successor) -> bytes:
    """The bytes that a founder's node key signs. The prepares of all members make a block final."""
    header = successor.block.header
    return vote_signing_bytes(header.chain, VoteKind.PREPARE, header.height, 0, header.digest)


def verify_record(old: Genesis, record: Record) -> Verified:
    """Raises `Untrusted`, `RefoundingRefused` or `NewerProtocol` unless:

    - a trust path from the old genesis proves the snapshot's block, and the state matches its state root;
    - the founders may refound that state;
    - each retirement is signed by a founder, and names no higher block than the snapshot's;
    - each endorsement is signed by a founder, for the successor that is derived here.
    """
    snapshot = record.snapshot
    verify_head(old, snapshot.head)
    entries = sorted(entry for part in all_writes(snapshot.head.parts, iter(snapshot.chunks)) for entry in part.state)
    state = MemoryState()
    state.apply(Writes(tuple(entries), ()))
    successor = derive_successor(old.body, snapshot.header, state, record.founders, record.reset_ms)
    cards = {card.body.org: card.body for card in successor.body.cards}
    for signed in (record.retirements, record.endorsements):
        if len(signed) + len(record.missing(signed)) != len(cards):
            raise Untrusted("it has a repeated signature, or one by an organisation that is not a founder")
    for retirement in record.retirements:
        message = retirement_signing_bytes(old.body.digest, record.founders, retirement.height, record.reset_ms)
        if not verify(cards[retirement.org].organisation_key, message, retirement.signature):
            raise Untrusted(f"the retirement of {retirement.org} has an invalid signature")
        if retirement.height > snapshot.header.height:
            raise Untrusted(f"it ends at block {snapshot.header.height}, but {retirement.org} has {retirement.height}")
    for endorsement in record.endorsements:
        card = cards[endorsement.org]
        if not (
            verify(card.organisation_key, genesis_signing_bytes(successor.body), endorsement.genesis)
            and verify(card.node_key, block_signing_bytes(successor), endorsement.block)
        ):
            raise Untrusted(
                f"{endorsement.org} signed another successor than follows from the ledger; check that all founders "
                "run the same release"
            )
    return Verified(system.quorums(state).next, successor)


def require_descendant(snapshot: Snapshot, own: Header, own_sets: Iterable[tuple[Height, MemberSet]]) -> None:
    """Raise `RefoundingRefused` unless a verified snapshot continues the chain that ends with the block `own`.

    A trust path alone doesn't show that: earlier members, such as a sole founder, can forge one with their old keys.
    """
    theirs = snapshot.header
    if theirs.height < own.height:
        raise RefoundingRefused(f"it ends at block {theirs.height}, but this member has block {own.height}")
    if theirs.height == own.height:
        is_same_chain = theirs == own
    else:
        changes = [(step.certified.header.height + 1, step.next) for step in snapshot.head.path.steps]
        # The next change, or the block itself, then needs a quorum of the members that this member knows.
        is_same_chain = [change for change in changes if change[0] <= own.height + 1] == list(own_sets)[1:]
    if not is_same_chain:
        raise RefoundingRefused(f"its block {theirs.height} is from another history than this member's ledger")


def complete(record: Record, successor: Successor) -> tuple[Genesis, CertifiedBlock]:
    """The genesis and the first block, from a verified record that all founders have endorsed."""
    ordered, block = sorted(record.endorsements, key=lambda endorsement: endorsement.org), successor.block
    votes = tuple(SignedBy(endorsement.org, endorsement.block) for endorsement in ordered)
    certificate = Certificate(block.header.height, ALL_PREPARED, block.digest, votes)
    genesis = Genesis(successor.body, tuple(endorsement.genesis for endorsement in ordered))
    return genesis, CertifiedBlock(block, certificate)
