"""Proposed blocks, and blocks with their certificates."""

from dataclasses import dataclass

from node.base.names import Digest, OrgId, Signature
from node.base.types.consensus import Certificate, RoundChange, Vote, VoteKind
from node.base.types.ledger import Block, Header, header_digest


@dataclass(frozen=True, slots=True)
class Proposal:
    """A block that is proposed for a round: its header and transaction ids. Gossip sends the transactions themselves.

    Round 0 needs no justification. In later rounds, `round_changes` is a quorum for the round. If any of them claims a
    prepared block, the one prepared in the highest round must be proposed again, with its prepare certificate in
    `prepared`. If none does, but all members may have prepared a block in round 0, that one must be proposed again,
    without a certificate.

    The signature is that of the proposer's prepare, which is not sent separately (PBFT, Castro and Liskov 1999, 4.2:
    the pre-prepare replaces the primary's prepare). So two proposals in one round are proven like any two prepares.
    """

    round: int
    header: Header
    transactions: tuple[Digest, ...]
    last_certificate: Certificate | None
    round_changes: tuple[RoundChange, ...]
    prepared: Certificate | None
    org: OrgId
    signature: Signature

    @property
    def prepare(self) -> Vote:
        """The proposer's prepare."""
        header = self.header
        return Vote(VoteKind.PREPARE, header.height, self.round, header_digest(header), self.org, self.signature)


@dataclass(frozen=True, slots=True)
class CertifiedBlock:
    """A final block with its certificate. Members store blocks in this form and send them to others that are behind."""

    block: Block
    certificate: Certificate


@dataclass(frozen=True, slots=True)
class CertifiedHeader:
    """A final block's header with its certificate: what remains of a pruned block."""

    header: Header
    certificate: Certificate


@dataclass(frozen=True, slots=True)
class PreparedBlock:
    """A block with a quorum of prepares, which lock a member on it.

    A member sends it with its round change to the next proposer, which needs it to propose the block again. It also
    writes it to the vote log before it commits, so that the lock survives a restart.

    If the certificate has no signatures, this is the block that a member prepared itself in round 0. It is sent and
    written in the same way, since the prepares of all members may have made it final, but it is no lock.
    """

    block: Block
    certificate: Certificate

    @property
    def claim(self) -> tuple[int | None, Digest]:
        """`prepared_round` and `prepared` of a round change that claims this block."""
        certificate = self.certificate
        return certificate.round if certificate.signatures else None, certificate.block
