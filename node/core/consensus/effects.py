"""Effects of the consensus. Perform them in order: `PersistVotes` comes before the messages that it makes durable."""

from dataclasses import dataclass

from node.base.types import Block, Certificate, Height, PeerFault, Proposal, SendTo, Statement
from node.core.consensus.inputs import ConsensusMessage


@dataclass(frozen=True, slots=True)
class PersistVotes:
    """Write these messages to the vote log and sync it before performing any later effect."""

    messages: tuple[ConsensusMessage, ...]


@dataclass(frozen=True, slots=True)
class Broadcast:
    """Send to every other member of the height."""

    message: ConsensusMessage


@dataclass(frozen=True, slots=True)
class BuildBlock:
    """Build a block from pending transactions and respond with `BlockBuilt`."""

    height: Height
    round: int


@dataclass(frozen=True, slots=True)
class ExecuteProposal:
    """Collect and execute the proposal's transactions; respond with `BlockExecuted` if the header is valid."""

    proposal: Proposal


@dataclass(frozen=True, slots=True)
class ExecuteBlock:
    """Execute the block; respond with `BlockExecuted` if its header is valid."""

    block: Block


@dataclass(frozen=True, slots=True)
class Decide:
    """The block is final. The consensus waits for the next `StartHeight`."""

    block: Block
    certificate: Certificate


@dataclass(frozen=True, slots=True)
class Equivocated:
    """A member signed two different votes of one kind, height and round. Both signatures were verified."""

    first: Statement
    second: Statement


Effect = (
    PersistVotes | Broadcast | SendTo | BuildBlock | ExecuteProposal | ExecuteBlock | Decide | PeerFault | Equivocated
)
