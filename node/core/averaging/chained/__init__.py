"""Chained sums: a run of masked sums among all participants, exchanged directly within one round of the ledger.

- `chain`: the state machine, which starts attempts and agrees on the checkpoint. Its inputs and effects are in `types`.
- `attempt`: the masks and the butterfly all-reduce of one attempt.
- `sealed`: the self masks that keep the last sender from choosing a total.
- `messages`: the signed messages.
- `log`: what a member must remember, so that a repeated attempt reveals nothing new.

See `docs/internals/chained-sums.md`.
"""

from node.core.averaging.chained.chain import Chain
from node.core.averaging.chained.log import LOG_BYTES_MAX, Log
from node.core.averaging.chained.messages import MESSAGE_BYTES_MAX
from node.core.averaging.chained.types import (
    CHECKPOINT_AFTER_MS,
    MEMBERS_MAX,
    SUMS_MAX,
    Advance,
    Advanced,
    Cause,
    Checkpoint,
    CheckpointWanted,
    Connected,
    Contribute,
    Contributed,
    Effect,
    Failed,
    Finished,
    Input,
    PeerFault,
    Received,
    Restarted,
    Seal,
    Send,
    Setup,
    Store,
    WriteLog,
)

__all__ = [
    "CHECKPOINT_AFTER_MS",
    "LOG_BYTES_MAX",
    "MEMBERS_MAX",
    "MESSAGE_BYTES_MAX",
    "SUMS_MAX",
    "Advance",
    "Advanced",
    "Cause",
    "Chain",
    "Checkpoint",
    "CheckpointWanted",
    "Connected",
    "Contribute",
    "Contributed",
    "Effect",
    "Failed",
    "Finished",
    "Input",
    "Log",
    "PeerFault",
    "Received",
    "Restarted",
    "Seal",
    "Send",
    "Setup",
    "Store",
    "WriteLog",
]
