"""The protocols of a member as pure state machines: `step(input, now) -> effects`, without clock, network or disk.

A core returns effects, such as "append these votes" or "send this message", and `node.engine` performs them in order.
So the same code runs in the daemon, in tests with many members in one process, and in a simulator that replays a run
from its seed.

Cores have no timers to set or cancel. Each exposes `wake_at`, the time at which it next needs a `Tick`. `Instant`
carries a monotonic clock and a wall clock. Deadlines use the monotonic one, and only block timestamps are compared with
the wall clock, so a clock correction never moves a timeout.

The cores never import each other. Each decides one thing:

- `consensus`: the next block.
- `mempool`: which transactions are admitted, and their order.
- `gossip`: which peers receive which transactions, and which are asked for missing blocks.
- `sync`: how to download a snapshot.
- `averaging`: the steps of a training round. Its `sum` has the all-reduce's arithmetic, `fedavg` that of FedAvg, and
  `chained` the sums of trees and queries.
- `permits`: what may leave this member, from its own journal.
- `scheduling`: which job this member trains next, and which queries run beside it.
- `transfer`: which peer to ask for which chunk of a data set.
- `tasks`: who runs which items, whether their results are verified, and how leases divide the machines.
"""
