"""Inputs and effects of the replica. The effects of one step must be performed in order."""

from dataclasses import dataclass

from node.base.ports import Silence, Writes
from node.base.types import (
    CertifiedBlock,
    Digest,
    Height,
    LinkChanged,
    OrgId,
    PauseBlockSync,
    PeerFault,
    Receipt,
    Statement,
    Tick,
    TrainingProgress,
    Transaction,
)
from node.core.consensus import DateConfirmed
from node.core.mempool import Refused


@dataclass(frozen=True, slots=True)
class Started:
    """The first input. The replica continues from its chain, state and vote log."""


@dataclass(frozen=True, slots=True)
class PeerSent:
    """Bytes from an authenticated peer, which should encode a `PeerMessage`."""

    peer: OrgId
    message: bytes


@dataclass(frozen=True, slots=True)
class Submitted:
    """This member submits transactions."""

    transactions: tuple[Transaction, ...]


@dataclass(frozen=True, slots=True)
class BlockStored:
    """The block of `CommitBlock` is on disk. No other input may come between the two."""

    height: Height


@dataclass(frozen=True, slots=True)
class SnapshotApplied:
    """A snapshot was installed: the store has a later block and its state, so everything is read again."""


@dataclass(frozen=True, slots=True)
class Pruned:
    """Old blocks were deleted. The replica announces the new lowest block to its peers."""


@dataclass(frozen=True, slots=True)
class HaltAt:
    """The operator's command to agree on and apply no block above this height; None ends the halt."""

    height: Height | None


@dataclass(frozen=True, slots=True)
class EndSilence:
    """The operator's command to sign from the next height on, although the vote log was lost."""


@dataclass(frozen=True, slots=True)
class TwinStopped:
    """The operator's statement that no other daemon uses this member's keys any more."""


Command = HaltAt | EndSilence | TwinStopped | DateConfirmed
"""The inputs that come from the operator."""
OwnInput = Submitted | LinkChanged | Command | PauseBlockSync | SnapshotApplied | Pruned
"""Local inputs, as opposed to those from peers, the disk and the clock."""
Input = Started | PeerSent | BlockStored | Tick | OwnInput


@dataclass(frozen=True, slots=True)
class AppendVotes:
    """Write these votes to the vote log, and sync it before performing any later effect."""

    height: Height
    entries: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class KeepSilent:
    """Write to the vote log below which height this member must not sign, and sync it before any later effect."""

    silence: Silence


@dataclass(frozen=True, slots=True)
class SetAsideVoteLog:
    """Set the vote log aside before any later effect, because it lacks votes that this member has signed."""


@dataclass(frozen=True, slots=True)
class Send:
    """Send an encoded message to a peer. It may be lost."""

    peer: OrgId
    message: bytes


@dataclass(frozen=True, slots=True)
class CommitBlock:
    """Write the block, its receipts and its changes of the state in one transaction; then give `BlockStored`."""

    certified: CertifiedBlock
    receipts: tuple[Receipt, ...]
    writes: Writes
    durable: bool
    """Whether to sync it to disk. Of several fetched blocks only the last is synced; nothing is signed before that."""


@dataclass(frozen=True, slots=True)
class FlushBlocks:
    """Flush the committed blocks to disk before any later effect. Needed when the last one was not `durable`."""


@dataclass(frozen=True, slots=True)
class SubmissionAccepted:
    """A submitted transaction is in the mempool."""

    transaction: Digest


@dataclass(frozen=True, slots=True)
class ProgressReceived:
    """A peer is making progress in a training round."""

    peer: OrgId
    heard: TrainingProgress


@dataclass(frozen=True, slots=True)
class ReportEvidence:
    """Submit evidence to the ledger that a member signed two different votes."""

    first: Statement
    second: Statement


Effect = (
    AppendVotes
    | KeepSilent
    | SetAsideVoteLog
    | Send
    | CommitBlock
    | FlushBlocks
    | PeerFault
    | SubmissionAccepted
    | Refused
    | ProgressReceived
    | ReportEvidence
)
