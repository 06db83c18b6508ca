"""The lock that gives one process exclusive access to a member's chain."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from node.app.folder.settings import Folder, SettingsError
from node.base.locks import take_lock


@contextmanager
def exclusive_lock(folder: Folder) -> Iterator[None]:
    """Hold the folder's lock. Raises `SettingsError` if a daemon is running."""
    try:
        lock = take_lock(folder.lock)
    except BlockingIOError as error:
        raise SettingsError(f"a daemon is already running for {folder.root}; stop it first") from error
    try:
        yield
    finally:
        os.close(lock)
