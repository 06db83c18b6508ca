"""The inputs of a task that is being proposed. They are unencrypted, so a refused task must not leave them behind."""

import fcntl
import hashlib
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from node.app.folder.settings import Folder
from node.edge.storage import make_private_folder
from node.engine.tasks import TaskStore


class NewInputs:
    """Tasks share a file if its content is the same. Methods block, and raise `OSError`."""

    def __init__(self, root: Path) -> None:
        self._folder = Folder(root).tasks
        self._store = TaskStore(self._folder)
        self._created: dict[Path, tuple[int, int]] = {}

    def keep(self, content: bytes) -> str:
        """Store an input. Returns its SHA-256 in hexadecimal."""
        path = self._store.input(hashlib.sha256(content).hexdigest())
        if path in self._created:
            return path.name
        with self._locked():
            is_new = not path.exists()
            self._store.keep_input(content)
            if is_new:
                self._created[path] = _stamp(path)
        return path.name

    def discard(self) -> None:
        """Delete the inputs that no other task has stored, before or since."""
        for path, stamp in list(self._created.items()):
            with self._locked(), suppress(FileNotFoundError):
                if _stamp(path) == stamp:
                    path.unlink()

    @contextmanager
    def _locked(self) -> Iterator[None]:
        make_private_folder(self._folder)
        descriptor = os.open(self._folder, os.O_RDONLY)
        try:
            # Some network file systems cannot lock a folder, and must still run tasks.
            with suppress(OSError):
                fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
        finally:
            os.close(descriptor)


def _stamp(path: Path) -> tuple[int, int]:
    """Storing an input again replaces its file, which changes this."""
    status = path.stat()
    return status.st_ino, status.st_mtime_ns
