"""The messages that members send each other on the control connection.

Large data (data sets, updates, models, snapshots) is requested and sent in chunks on a separate connection.
"""

from dataclasses import dataclass

from node.base.names import FIRST_HEIGHT, Digest, Height, OrgId
from node.base.types.consensus import Certificate, RoundChange, Vote
from node.base.types.ledger import Transaction
from node.base.types.proposals import CertifiedBlock, PreparedBlock, Proposal
from node.base.types.statements import Statement


@dataclass(frozen=True, slots=True)
class Tip:
    """The height of the sender's chain. Sent on connection, after new blocks, and in response to an outdated vote."""

    height: Height
    head: Digest
    base: Height = FIRST_HEIGHT
    """The lowest block that the sender can serve; higher than `height` if it has none."""
    unlinked: tuple[OrgId, ...] = ()
    """Members to which the sender has no link. Other peers relay those members' transactions to it."""


@dataclass(frozen=True, slots=True)
class BlocksRequest:
    """Asks for `count` blocks from height `start` on."""

    start: Height
    count: int


@dataclass(frozen=True, slots=True)
class BlocksResponse:
    """Blocks in ascending order; fewer than requested if the response would be too large or the chain ends."""

    start: Height
    blocks: tuple[CertifiedBlock, ...]


@dataclass(frozen=True, slots=True)
class BodiesRequest:
    """Asks for transactions that a proposal names and the sender lacks."""

    ids: tuple[Digest, ...]


@dataclass(frozen=True, slots=True)
class BodiesResponse:
    """The requested transactions, as far as the sender has them."""

    transactions: tuple[Transaction, ...]


@dataclass(frozen=True, slots=True)
class TrainingProgress:
    """Reports progress in a training round, so that others do not declare the sender late."""

    job: Digest
    training_round: int
    detail: str
    """A human-readable status, such as `epoch 3 of 5`."""


@dataclass(frozen=True, slots=True)
class TipRequest:
    """Asks for the receiver's height. Sent by members whose vote log is missing."""

    nonce: Digest
    """New at each start, so that responses to earlier requests do not count."""


@dataclass(frozen=True, slots=True)
class CertifiedTip:
    """The response to a `TipRequest`: the sender's last block and the certificate that made it final, if any."""

    nonce: Digest
    height: Height
    head: Digest
    certificate: Certificate | None


@dataclass(frozen=True, slots=True)
class Transactions:
    """Pending transactions, gossiped to all members."""

    forms: tuple[bytes, ...]
    """Encoded transactions, so that the receiver can recognise known ones without decoding them."""


PeerMessage = (
    Proposal
    | Vote
    | RoundChange
    | Transactions
    | Tip
    | BlocksRequest
    | BlocksResponse
    | BodiesRequest
    | BodiesResponse
    | TrainingProgress
    | PreparedBlock
    | TipRequest
    | CertifiedTip
    | Statement
)
"""All messages on the control connection. Add new ones at the end, because the encoding depends on the order."""
