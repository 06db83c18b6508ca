"""The engine's side of secure aggregation. The protocol is described in `node.core.averaging.sum.masks`.

Start with `aggregation`, which runs the work items. `keys` stores each job's key, `holding` the shares, and
`durability` sums and backup leaves. `pieces` and `serving` exchange shares with other members.
"""

from node.engine.training.secure.aggregation import SecureAggregation
from node.engine.training.secure.durability import StoredChunks
from node.engine.training.secure.keys import JobKeyStore

__all__ = ["JobKeyStore", "SecureAggregation", "StoredChunks"]
