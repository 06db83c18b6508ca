"""Networks of real daemons on this machine, for your own tests. `lepton spawn` uses the same class."""

from node.app.practice.processes import ClusterError, ProcessCluster

__all__ = ["ClusterError", "ProcessCluster"]
