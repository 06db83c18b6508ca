"""Large models that all participants know, as views of files. The kernel can drop their pages at any time.

A mapped file may be replaced or deleted, but must never be changed in place.
"""

import io
import mmap
import os
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import IO

from node.base.buffers.storage import stays_on_disk
from node.base.buffers.views import Buffer


def view_of(file: IO[bytes]) -> memoryview:
    """A read-only view of a file that is not empty. It outlives the file object. Raises `OSError`."""
    file.flush()
    return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))


def read_or_map(path: Path) -> Buffer:
    """A file's content, which is mapped if it is large. Blocks; raises `OSError`."""
    with path.open("rb") as file:
        size = os.fstat(file.fileno()).st_size
        return view_of(file) if stays_on_disk(size) else file.read(size)


def join_or_map(blocks: Iterable[Buffer], size: int, folder: Path | None) -> Buffer:
    """Concatenate blocks of this total size. If it is large, use a nameless file in `folder`. Raises `OSError`."""
    if folder is None or not stays_on_disk(size):
        content = io.BytesIO()
        content.writelines(blocks)
        return content.getvalue()
    with tempfile.TemporaryFile(dir=folder) as file:
        file.writelines(blocks)
        return view_of(file)
