"""The protocols of a member as pure state machines: `step(input, now) -> effects`, without clock, network or disk.

`consensus` agrees on the next block, `mempool` holds pending transactions, `gossip` spreads them and fetches missing
blocks, `sync` fetches snapshots, `scheduling` chooses the training job, `averaging` runs a training round, `transfer`
downloads a dataset, and `tasks` schedules and verifies tasks. They do not import each other; `node.engine` connects
them.
"""
