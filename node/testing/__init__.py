"""Tools for testing your own code against Lepton. `lepton.testing` exports the main ones; see docs/testing.md.

| to test | use |
|---|---|
| code that uses the client, with members that fail | `local_network.Network` |
| a contract, without blocks | `contract_bench.ContractBench` |
| the components of members in one process | `cluster.Cluster` |
| daemons with real processes | `processes.ProcessCluster` |

`Network` creates a `running_network.RunningNetwork`, which acts through the members' clients. It leaves starting and
stopping them to one of the `hosts`, which adapt `Cluster` and `ProcessCluster`.
"""

from node.base.extras import require_complete

require_complete("`node.testing`")
