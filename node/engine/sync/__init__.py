"""Makes, fetches, installs and serves snapshots."""

from node.engine.sync.syncer import SnapshotStore, SnapshotSync, Terms

__all__ = ["SnapshotStore", "SnapshotSync", "Terms"]
