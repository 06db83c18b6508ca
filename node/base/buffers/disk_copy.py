"""Remembers a buffer that is about to be overwritten, without holding a second one in memory."""

import os
import tempfile
import weakref
from pathlib import Path

from node.base.buffers.views import Buffer, blocks_of


class DiskCopy:
    """Implements `Readable` with a nameless file. Unlike a spool, it is not encrypted. Methods raise `OSError`."""

    def __init__(self, content: Buffer, folder: Path) -> None:
        self._size = len(content)
        self._file = tempfile.TemporaryFile(dir=folder)  # noqa: SIM115 closed with the copy
        weakref.finalize(self, self._file.close)
        self._file.writelines(blocks_of(memoryview(content)))
        self._file.flush()

    def __len__(self) -> int:
        return self._size

    def __getitem__(self, at: slice) -> bytes:
        start, stop, _ = at.indices(self._size)
        return os.pread(self._file.fileno(), max(0, stop - start), start)
