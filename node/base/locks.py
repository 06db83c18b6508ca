"""File locks between processes on this machine."""

import os
from pathlib import Path

from node.base.extras import optional_imports

with optional_imports("fcntl"):
    import fcntl


def take_lock(path: Path) -> int:
    """Lock a file, and create it if needed. The lock lasts until the returned descriptor is closed.

    Does not change the file's contents, and does not follow a symbolic link, which somebody else may have put there.
    Raises `BlockingIOError` while another process has the lock, `OSError`.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor
