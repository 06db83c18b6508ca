"""File locks between processes on this machine."""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from node.base.extras import optional_imports

with optional_imports("fcntl"):
    import fcntl

POLL_S = 0.05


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


@asynccontextmanager
async def waiting_for_lock(path: Path) -> AsyncIterator[None]:
    """Hold a file's lock, once no other process or task has it. Raises `OSError`."""
    while True:
        try:
            descriptor = take_lock(path)
            break
        except BlockingIOError:
            await asyncio.sleep(POLL_S)
    try:
        yield
    finally:
        os.close(descriptor)
