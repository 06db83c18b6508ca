"""The mempool: valid transactions that are not in a block yet.

`mempool` stores them; `batching` delays those that several members submit together, so that they share a block.
"""

from node.base.types import PeerFault
from node.core.mempool.mempool import (
    Admitted,
    BlockCommitted,
    Effect,
    Input,
    Limits,
    Mempool,
    OwnTransaction,
    PeerTransaction,
    Refused,
)

__all__ = [
    "Admitted",
    "BlockCommitted",
    "Effect",
    "Input",
    "Limits",
    "Mempool",
    "OwnTransaction",
    "PeerFault",
    "PeerTransaction",
    "Refused",
]
