"""Errors of backups and restores. A damaged archive and a wrong passphrase raise those of `node.edge.storage`."""

import errno
import shutil
from pathlib import Path
from typing import Final

from node.base.errors import ExplainedError

FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
"""The errors for a full disk, a quota, and a limit on the size of a file."""
RESERVE_BYTES: Final = 64 << 20
"""Left free on a disk, because a daemon that shares it exits when it is full."""


class ArchiveError(ExplainedError):
    """A backup cannot be made or restored."""


def require_space(folder: Path, size_bytes: int) -> None:
    """Raise `OSError`, as a full disk would, if writing this much would use up the reserve."""
    if shutil.disk_usage(folder).free < size_bytes + RESERVE_BYTES:
        raise OSError(errno.ENOSPC, f"the disk would have less than {RESERVE_BYTES >> 20} MiB left")
