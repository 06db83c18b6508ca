"""Transfers data sets between the members' vaults, as far as the ledger allows it.

Start with `engine`, the event loop. `fetching` fetches another member's data set; `copies` keeps encrypted copies for
others and restores data sets from theirs. Both download a `goal`. `serving` says who gets what; `sealing` and
`keys` hand over the encryption keys.
"""

from node.engine.transfer.copies import NoCopy
from node.engine.transfer.engine import TransferDependencies, TransferEngine, shown_goal
from node.engine.transfer.target import Goal

__all__ = ["Goal", "NoCopy", "TransferDependencies", "TransferEngine", "shown_goal"]
