"""Runs the cores: connects them with each other, the ledger, the disk and the network. Start with `loop`.

- `submitter`: signs this member's transactions.
- `loop`: feeds inputs to the replica, and performs its effects in order.
- `replica`: combines consensus, mempool, gossip and ledger into one synchronous, deterministic step.
- `guard`, `inbox`: rate-limit and queue the messages of peers, and disconnect abusive ones.
- `capability`: the base class of every service that runs beside consensus.
- `exchange`: moves all bulk data between members.
- `sync`, `training`, `transfer`, `tasks`: drive the cores for snapshots, training jobs, data sets and tasks.
"""
