"""Inputs of the consensus."""

from dataclasses import dataclass
from typing import assert_never

from node.base.types import (
    Block,
    Digest,
    Height,
    MemberSet,
    OrgId,
    PreparedBlock,
    Proposal,
    RoundChange,
    Statement,
    Tick,
    Vote,
)

ConsensusMessage = Proposal | Vote | RoundChange | PreparedBlock
"""Messages of the consensus protocol. The vote log stores the same types."""


@dataclass(frozen=True, slots=True)
class StartHeight:
    """The previous block is final: agree on this height."""

    height: Height
    members: MemberSet
    parent: Digest
    parent_time_ms: int


@dataclass(frozen=True, slots=True)
class VotesRestored:
    """This member's vote log of one height, in the order of writing; given once, after the first `StartHeight`.

    The log can be ahead of the ledger. Then its messages are kept until their height starts.
    """

    messages: tuple[ConsensusMessage, ...]


@dataclass(frozen=True, slots=True)
class MessageReceived:
    """A message of an authenticated peer."""

    peer: OrgId
    message: ConsensusMessage


@dataclass(frozen=True, slots=True)
class DecidedElsewhere:
    """The block of this height was fetched from a peer. Send nothing until the next `StartHeight`."""


@dataclass(frozen=True, slots=True)
class StatementForwarded:
    """A peer forwards a vote that another member signed, because that member sent the peer a different one."""

    peer: OrgId
    statement: Statement


@dataclass(frozen=True, slots=True)
class DateConfirmed:
    """The operator has confirmed that the clock was right at this time."""

    time_ms: int


@dataclass(frozen=True, slots=True)
class SignFrom:
    """The first height at which this member may sign; None forbids signing until the next `SignFrom`.

    A member that lost its vote log must not sign where it may have signed before.
    """

    height: Height | None


@dataclass(frozen=True, slots=True)
class WorkAvailable:
    """There is a reason to make a block: a pending transaction, the heartbeat, or a change of members."""


@dataclass(frozen=True, slots=True)
class BlockBuilt:
    """The response to `BuildBlock`: a new block, which this member has executed."""

    round: int
    block: Block


@dataclass(frozen=True, slots=True)
class BlockExecuted:
    """The response to `ExecuteProposal` or `ExecuteBlock` if the results match the header."""

    block: Block


@dataclass(frozen=True, slots=True)
class PeerLinked:
    """A link came up. Earlier messages to this peer may be lost, so the current ones are sent again."""

    peer: OrgId


Input = (
    StartHeight
    | VotesRestored
    | MessageReceived
    | StatementForwarded
    | SignFrom
    | DateConfirmed
    | DecidedElsewhere
    | WorkAvailable
    | BlockBuilt
    | BlockExecuted
    | PeerLinked
    | Tick
)


def height_of(message: ConsensusMessage) -> Height:
    """The height that a message belongs to."""
    match message:
        case Proposal():
            return message.header.height
        case Vote() | RoundChange():
            return message.height
        case PreparedBlock():
            return message.certificate.height
        case _:
            assert_never(message)
