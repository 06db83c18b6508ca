"""Temporary directories for uploads, and the cleanup of those that a killed daemon left.

A directory is locked while it is in use, so daemons that share a temporary directory delete only abandoned ones.
"""

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

PREFIX = "lepton-uploads-"
_OPEN_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class StagingDirectory:
    """A new directory that only this user can read."""

    def __init__(self) -> None:
        """Raises `OSError`."""
        self.path = Path(tempfile.mkdtemp(prefix=PREFIX))
        self._descriptor = os.open(self.path, _OPEN_FLAGS)
        # A file system without locks still takes uploads; `remove_abandoned` leaves them alone.
        with suppress(OSError):
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def close(self) -> None:
        """Delete the directory with its contents."""
        shutil.rmtree(self.path, ignore_errors=True)
        os.close(self._descriptor)


@contextmanager
def staged_text(name: str, text: str) -> Iterator[Path]:
    """A temporary file with this name and text. Raises `OSError`."""
    directory = StagingDirectory()
    try:
        file = directory.path / name
        file.write_bytes(text.encode())
        yield file
    finally:
        directory.close()


def remove_abandoned() -> None:
    """Delete this user's staging directories that no process uses. Blocking."""
    for path in Path(tempfile.gettempdir()).glob(f"{PREFIX}*"):
        with suppress(OSError), ExitStack() as stack:
            descriptor = os.open(path, _OPEN_FLAGS)
            stack.callback(os.close, descriptor)
            if os.fstat(descriptor).st_uid == os.geteuid():
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(path)
