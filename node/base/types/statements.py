"""The signed fields of a consensus message, used as evidence of equivocation."""

from dataclasses import dataclass
from typing import assert_never

from node.base.names import ZERO_DIGEST, Digest, Height, OrgId, Signature
from node.base.types.consensus import (
    RoundChange,
    Vote,
    VoteKind,
    round_change_signing_bytes,
    vote_signing_bytes,
)
from node.base.types.proposals import Proposal


@dataclass(frozen=True, slots=True)
class Statement:
    """What `org` signed. Two different statements for the same kind, height and round prove equivocation."""

    kind: VoteKind
    org: OrgId
    height: Height
    round: int
    block: Digest
    """Zero for a round change."""
    prepared_round: int | None
    """From a round change. This and `prepared` are None for other kinds."""
    prepared: Digest | None
    signature: Signature


def statement_of(message: Proposal | Vote | RoundChange) -> Statement:
    """The statement that a message makes."""
    match message:
        case Proposal():
            return statement_of(message.prepare)
        case Vote():
            return Statement(
                message.kind, message.org, message.height, message.round, message.block, None, None, message.signature
            )
        case RoundChange():
            return Statement(
                VoteKind.ROUND_CHANGE,
                message.org,
                message.height,
                message.round,
                ZERO_DIGEST,
                message.prepared_round,
                message.prepared,
                message.signature,
            )
        case _:
            assert_never(message)


def statement_signing_bytes(chain: Digest, statement: Statement) -> bytes:
    """The bytes that were signed. To tell whether two statements differ, compare these bytes, not the fields."""
    if statement.kind is VoteKind.ROUND_CHANGE:
        return round_change_signing_bytes(
            chain, statement.height, statement.round, statement.prepared_round, statement.prepared
        )
    return vote_signing_bytes(chain, statement.kind, statement.height, statement.round, statement.block)
