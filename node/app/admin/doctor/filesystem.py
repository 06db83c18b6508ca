"""Warns if the member's database is on a network file system. SQLite's WAL needs shared memory and reliable locks."""

from collections.abc import Iterator
from pathlib import Path

import psutil

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.base.messages import Message

NETWORK_FILESYSTEMS = frozenset(
    {"nfs", "nfs4", "cifs", "smb3", "smbfs", "afpfs", "afs", "9p", "webdav", "davfs", "sshfs"}
    | {"ceph", "ceph-fuse", "glusterfs", "lustre", "gpfs", "beegfs", "gfs2", "ocfs2", "wekafs", "panfs"}
    | {"s3fs", "gcsfuse", "blobfuse", "blobfuse2", "rclone", "juicefs"}
)
"""Types as Linux and macOS report them, without the prefix `fuse.`."""


def filesystem_type(path: Path) -> str:
    """The type of the file system that holds `path`; empty if the mounts cannot be listed."""
    try:
        # Of several mounts on one folder, the last one is visible.
        types = {Path(mount.mountpoint): mount.fstype for mount in psutil.disk_partitions(all=True)}
    except OSError:
        return ""
    path = path.resolve()
    return next((types[folder] for folder in (path, *path.parents) if folder in types), "")


def network_filesystem(snapshot: Snapshot) -> Iterator[Finding]:
    """A warning if the database is not on a local file system."""
    if snapshot.disk.filesystem.removeprefix("fuse.") in NETWORK_FILESYSTEMS:
        yield Finding(
            "disk",
            Severity.WARNING,
            Message.of(
                "the member's folder is on a network file system ({filesystem}), where SQLite's write-ahead log "
                "can corrupt the ledger",
                filesystem=snapshot.disk.filesystem,
            ),
            Message.of(
                "stop the daemon and move the folder to a local disk or block volume. Data sets can stay on the "
                "share: {lepton data add} --place FOLDER"
            ),
        )
