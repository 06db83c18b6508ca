"""Agrees on the next block by QBFT (Moniz, arXiv 2002.03613), one instance per height.

Start with `consensus`, which takes the `inputs` and returns the `effects`. It inherits from `messages`, `blocks`,
`rounds` and `base`, one part of the protocol each, and keeps its data in `height_state`.
"""

from node.base.types import PeerFault
from node.core.consensus.consensus import Consensus
from node.core.consensus.effects import (
    Broadcast,
    BuildBlock,
    Decide,
    Effect,
    Equivocated,
    ExecuteBlock,
    ExecuteProposal,
    PersistVotes,
)
from node.core.consensus.evidence_queue import EvidenceQueue
from node.core.consensus.inputs import (
    BlockBuilt,
    BlockExecuted,
    ConsensusMessage,
    DateConfirmed,
    DecidedElsewhere,
    Input,
    MessageReceived,
    PeerLinked,
    SignFrom,
    StartHeight,
    StatementForwarded,
    VotesRestored,
    WorkAvailable,
    height_of,
)
from node.core.consensus.recovery import (
    ABOVE_TIP,
    HeightReached,
    MembersAt,
    Recovery,
    RecoveryEffect,
    RecoveryInput,
    SafeHeightFound,
    TipAnswered,
)
from node.core.consensus.rounds import ROUND_MAX
from node.core.consensus.status import HeightStatus

__all__ = [
    "ABOVE_TIP",
    "ROUND_MAX",
    "BlockBuilt",
    "BlockExecuted",
    "Broadcast",
    "BuildBlock",
    "Consensus",
    "ConsensusMessage",
    "DateConfirmed",
    "Decide",
    "DecidedElsewhere",
    "Effect",
    "Equivocated",
    "EvidenceQueue",
    "ExecuteBlock",
    "ExecuteProposal",
    "HeightReached",
    "HeightStatus",
    "Input",
    "MembersAt",
    "MessageReceived",
    "PeerFault",
    "PeerLinked",
    "PersistVotes",
    "Recovery",
    "RecoveryEffect",
    "RecoveryInput",
    "SafeHeightFound",
    "SignFrom",
    "StartHeight",
    "StatementForwarded",
    "TipAnswered",
    "VotesRestored",
    "WorkAvailable",
    "height_of",
]
