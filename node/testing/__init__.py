"""Tools for testing your own code against Lepton.

| to test | use |
|---|---|
| a contract, without blocks | `contract_bench.ContractBench` |
| members in one process | `cluster.Cluster` |
| daemons with real processes | `processes.ProcessCluster` |
"""

from node.base.extras import require_complete

require_complete("`node.testing`")
