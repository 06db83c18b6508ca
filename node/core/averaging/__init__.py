"""Federated averaging (FedAvg) without a server: one member's side of a training round.

Each member trains locally, quantizes its update to fixed point and puts a Merkle commitment to it on the ledger. The
weighted sum is computed by butterfly all-reduce: each member sums one range of all updates, then fetches the other
ranges' sums. Integer addition is exact, so all members derive the same model, bit for bit.

- `round`: the state machine. Its inputs and effects are in `types`.
- `integers`: fixed-point quantization and aggregation.
- `leaves`: Merkle commitments and verifiable chunks.
- `moments`: pooling of BatchNorm statistics.

FedAvg: McMahan et al., "Communication-Efficient Learning of Deep Networks from Decentralized Data", AISTATS 2017.
Butterfly all-reduce as in Ryabinin et al., "Moshpit SGD", NeurIPS 2021.
"""

from node.core.averaging.integers import (
    Encoded,
    RuleError,
    apply_sum,
    combine,
    encode_update,
    flat,
    limit_norm,
    pack24,
    unpack24,
)
from node.core.averaging.leaves import (
    CHUNK_VALUES,
    CommittedUpdate,
    Result,
    SaltedStatistics,
    chunk_bounds,
    fill_up,
    open_result_chunk,
    open_update_chunk,
    statistics_digest,
)
from node.core.averaging.round import AveragingRound, follows, inputs_of
from node.core.averaging.types import (
    Announce,
    BeginWork,
    CancelWork,
    Effect,
    FetchLeaves,
    FetchResult,
    FetchStatistics,
    Input,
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
    Work,
    WorkDone,
    WorkFailed,
    WorkOutcome,
)

__all__ = [
    "CHUNK_VALUES",
    "Announce",
    "AveragingRound",
    "BeginWork",
    "CancelWork",
    "CommittedUpdate",
    "Effect",
    "Encoded",
    "FetchLeaves",
    "FetchResult",
    "FetchStatistics",
    "Input",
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
    "Work",
    "WorkDone",
    "WorkFailed",
    "WorkOutcome",
    "apply_sum",
    "chunk_bounds",
    "combine",
    "encode_update",
    "fill_up",
    "flat",
    "follows",
    "inputs_of",
    "limit_norm",
    "open_result_chunk",
    "open_update_chunk",
    "pack24",
    "statistics_digest",
    "unpack24",
]
