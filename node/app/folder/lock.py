"""The lock that gives one process exclusive access to a member's chain."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from node.app.folder.settings import Folder, SettingsError
from node.base.locks import take_lock

_held: set[Path] = set()
"""The folders that this process has locked. `flock` does not say who holds a lock."""


@contextmanager
def exclusive_lock(folder: Folder) -> Iterator[None]:
    """Hold the folder's lock. Raises `SettingsError` if a daemon is running."""
    try:
        lock = take_lock(folder.lock)
    except BlockingIOError as error:
        raise SettingsError(f"a daemon is already running for {folder.root}; stop it first") from error
    root = folder.root.resolve()
    _held.add(root)
    try:
        yield
    finally:
        _held.discard(root)
        os.close(lock)


def is_locked_by_another(folder: Folder) -> bool:
    """Whether another process, such as a daemon, holds the folder's lock. Raises `OSError`."""
    if folder.root.resolve() in _held or not folder.lock.exists():
        return False
    try:
        os.close(take_lock(folder.lock))
    except BlockingIOError:
        return True
    return False
