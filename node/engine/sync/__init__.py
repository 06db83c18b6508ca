"""Catches up with the ledger by snapshots, and keeps a member that is far behind on the history of a checkpoint."""

from node.engine.sync.checkpoint import CheckpointSync
from node.engine.sync.syncer import SnapshotStore, SnapshotSync, Terms

__all__ = ["CheckpointSync", "SnapshotStore", "SnapshotSync", "Terms"]
