"""A new file that is computed in place and in any order. Each finished extent goes to the disk at once, uncopied."""

import errno
import mmap
import os
import weakref
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

from node.base.buffers.pages import take_pages
from node.base.buffers.storage import stays_on_disk
from node.base.machine import start_writeback
from node.edge.storage.direct import BLOCK_BYTES, write_block
from node.edge.storage.files import OS_FILES, draft_of, sync_folder


class FileImage:
    """The file appears atomically, or is deleted with this object. Not thread-safe. Methods block, and raise `OSError`.

    The caller must write every byte of `content`, which is recycled memory or, for a large file, its mapping.
    """

    def __init__(self, path: Path, size: int, mode: int, *, cached: bool) -> None:
        """`cached` is for a file that is read again soon."""
        self.path = path
        self._cached = cached
        self._draft = draft_of(path)
        self._descriptor = OS_FILES.create(self._draft, mode)
        # Queued writes refer to this object, so the descriptor outlives them.
        self._remove = weakref.finalize(self, _remove, self._descriptor, self._draft)
        self._is_mapped = stays_on_disk(size)
        with ExitStack() as on_error:
            on_error.callback(self._remove)
            os.fchmod(self._descriptor, mode)
            _reserve(self._descriptor, size)
            self.content = memoryview(mmap.mmap(self._descriptor, size)) if self._is_mapped else take_pages(size)
            on_error.pop_all()
        self._lacking = {start: min(BLOCK_BYTES, size - start) for start in _extents(0, size)}
        self._disk = ThreadPoolExecutor(1, "model")
        self._error: tuple[object, ...] | None = None
        """The arguments of a failed write's error. The error's traceback would keep this object alive."""

    def filled(self, start: int, stop: int) -> None:
        """Declare these bytes final. Each may be declared once."""
        for extent in _extents(start, stop):
            self._lacking[extent] -= min(stop, extent + BLOCK_BYTES) - max(start, extent)
            if not self._lacking[extent]:
                self._queue(extent)

    def flush(self) -> None:
        """Declare all bytes final, and begin to sync them."""
        for extent in list(self._lacking):
            self._queue(extent)
        self._disk.submit(self._attempt, OS_FILES.sync, self._descriptor)

    def publish(self, on_written: Callable[[os.stat_result], None]) -> Future[None]:
        """Give the flushed file its name. The future is done once that would survive a power loss."""
        future = self._disk.submit(self._rename, on_written)
        self._disk.shutdown(wait=False)
        return future

    def discard(self) -> None:
        """Delete the draft now. After an error, a traceback can keep this object until the next garbage collection."""
        self._disk.shutdown(cancel_futures=True)
        self._remove()

    def _queue(self, extent: int) -> None:
        del self._lacking[extent]
        self._disk.submit(self._attempt, self._write, extent)

    def _attempt(self, operation: Callable[[int], None], argument: int) -> None:
        try:
            operation(argument)
        except OSError as error:
            self._error = error.args

    def _write(self, extent: int) -> None:
        if self._is_mapped:
            start_writeback(self._descriptor)
            return
        block = self.content[extent : extent + BLOCK_BYTES]
        os.lseek(self._descriptor, extent, os.SEEK_SET)
        write_block(self._descriptor, block, self._cached or len(block) < BLOCK_BYTES)

    def _rename(self, on_written: Callable[[os.stat_result], None]) -> None:
        try:
            if self._error is not None:
                raise OSError(*self._error)
            on_written(os.fstat(self._descriptor))
            OS_FILES.rename(self._draft, self.path)
        except OSError:
            OS_FILES.remove(self._draft)
            raise
        sync_folder(self.path.parent)


def _extents(start: int, stop: int) -> range:
    return range(start - start % BLOCK_BYTES, stop, BLOCK_BYTES)


def _reserve(descriptor: int, size: int) -> None:
    """Without reserved blocks, a full disk would kill the process that writes to a mapping."""
    os.ftruncate(descriptor, size)
    try:
        if hasattr(os, "posix_fallocate"):
            os.posix_fallocate(descriptor, 0, size)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.EOPNOTSUPP):
            raise


def _remove(descriptor: int, draft: Path) -> None:
    os.close(descriptor)
    with suppress(OSError):  # The next start deletes it otherwise.
        draft.unlink()
