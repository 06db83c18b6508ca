"""Federated averaging (FedAvg) without a server: one member's side of a training round.

Each member trains locally, quantizes its update to fixed point and puts a Merkle commitment to it on the ledger. The
weighted sum is computed by butterfly all-reduce: each member sums one range of all updates, then fetches the other
ranges' sums. Integer addition is exact, so all members derive the same model, bit for bit.

- `round`: the state machine. Its inputs and effects are in `types`.
- `layout` and `integers`: the format of updates and sums.
- `encoding`: quantization of an update.
- `reduction`: the aggregation rules, and the new model.
- `norms`: the norm of an update that is already encoded.
- `leaves`: Merkle commitments and verifiable chunks.
- `moments` and `robust_statistics`: pooling of BatchNorm statistics.

FedAvg: McMahan et al., "Communication-Efficient Learning of Deep Networks from Decentralized Data", AISTATS 2017.
Butterfly all-reduce as in Ryabinin et al., "Moshpit SGD", NeurIPS 2021.
"""

from node.core.averaging.encoding import Encoded, encode_update
from node.core.averaging.integers import RuleError, flat, limit_norm
from node.core.averaging.layout import Layout
from node.core.averaging.leaves import (
    Chunk,
    CommittedUpdate,
    Result,
    SaltedStatistics,
    open_result_chunk,
    open_update_chunk,
    statistics_digest,
)
from node.core.averaging.reduction import apply_sums, reduce_range
from node.core.averaging.round import AveragingRound, follows, inputs_of
from node.core.averaging.round_plan import may_rejoin
from node.core.averaging.types import (
    Announce,
    BeginWork,
    CancelWork,
    CheckInput,
    Corrupt,
    Effect,
    FetchLeaves,
    FetchResult,
    FetchShares,
    FetchStatistics,
    Input,
    InputStatus,
    LedgerView,
    MakeModel,
    OwnProgress,
    PeerProgressed,
    Prepare,
    PrepareOutcome,
    Reduce,
    Submit,
    Train,
    TrainOutcome,
    Unmask,
    Work,
    WorkDone,
    WorkFailed,
    WorkOutcome,
)

__all__ = [
    "Announce",
    "AveragingRound",
    "BeginWork",
    "CancelWork",
    "CheckInput",
    "Chunk",
    "CommittedUpdate",
    "Corrupt",
    "Effect",
    "Encoded",
    "FetchLeaves",
    "FetchResult",
    "FetchShares",
    "FetchStatistics",
    "Input",
    "InputStatus",
    "Layout",
    "LedgerView",
    "MakeModel",
    "OwnProgress",
    "PeerProgressed",
    "Prepare",
    "PrepareOutcome",
    "Reduce",
    "Result",
    "RuleError",
    "SaltedStatistics",
    "Submit",
    "Train",
    "TrainOutcome",
    "Unmask",
    "Work",
    "WorkDone",
    "WorkFailed",
    "WorkOutcome",
    "apply_sums",
    "encode_update",
    "flat",
    "follows",
    "inputs_of",
    "limit_norm",
    "may_rejoin",
    "open_result_chunk",
    "open_update_chunk",
    "reduce_range",
    "statistics_digest",
]
