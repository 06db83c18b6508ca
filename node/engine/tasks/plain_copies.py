"""The decrypted input files of running tasks, because a program must be able to open them.

They are in memory where that leaves half of its file system free for data sets. Others are on disk, in `tasks/plain/`.
"""

import secrets
import shutil
import threading
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, ExitStack, suppress
from pathlib import Path

from node.base.errors import ExplainedError
from node.base.types import Digest
from node.edge.storage.files import make_private_folder

MemoryFolder = Callable[[], AbstractContextManager[Path]]
"""Provides a private folder in memory, or raises `ExplainedError` or `OSError`."""


class PlainCopies:
    """A copy is identified by its task and its SHA-256. Methods block, and raise `OSError`."""

    def __init__(self, tasks: Path, memory_folder: MemoryFolder | None) -> None:
        self._disk = tasks / "plain"
        self._memory_folder = memory_folder
        self._memory: Path | None = None
        self._stack = ExitStack()
        self._paths: dict[tuple[Digest, str], Path] = {}
        self._writing = threading.Lock()

    def get(self, task: Digest, digest: str) -> Path | None:
        """The copy, if there is one. It doesn't block."""
        return self._paths.get((task, digest))

    def put(self, task: Digest, digest: str, content: bytes) -> Path:
        """Make a copy, unless there is one. Its path stays the same, so that a warm process can be reused."""
        with self._writing:
            if (path := self.get(task, digest)) is None:
                path = self._paths[task, digest] = self._in_memory(content) or _write(self._disk, content)
            return path

    def drop(self, task: Digest, digest: str) -> None:
        """Delete a copy, if there is one."""
        if (path := self._paths.pop((task, digest), None)) is not None:
            path.unlink(missing_ok=True)

    def others_than(self, tasks: Collection[Digest]) -> list[tuple[Digest, str]]:
        """The copies of all other tasks. It doesn't block."""
        return [(task, digest) for task, digest in list(self._paths) if task not in tasks]

    def clear(self) -> None:
        """Delete all copies, including those that a killed daemon left on disk."""
        with self._writing:
            self._paths.clear()
            self._memory = None
            self._stack.close()
            shutil.rmtree(self._disk, ignore_errors=True)

    def _in_memory(self, content: bytes) -> Path | None:
        if self._memory_folder is None:
            return None
        with suppress(ExplainedError, OSError):
            self._memory = self._memory or self._stack.enter_context(self._memory_folder())
            usage = shutil.disk_usage(self._memory)
            if usage.free - len(content) >= usage.total // 2:
                return _write(self._memory, content)
        return None


def _write(folder: Path, content: bytes) -> Path:
    make_private_folder(folder)
    path = folder / secrets.token_hex(16)
    try:
        path.write_bytes(content)
    except OSError:
        path.unlink(missing_ok=True)
        raise
    return path
