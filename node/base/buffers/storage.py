"""The one interface of memory and spools, so that the protocol's code doesn't know which it has."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Protocol

from node.base.buffers.pages import POOLED_BYTES_MIN, take_pages
from node.base.buffers.spool import Spool

MEMORY_MODEL_BYTES_MAX = 512 << 20
"""The rounds of a larger model use the disk, at nearly twice the CPU time."""


class Readable(Protocol):
    """`bytes`, a `memoryview` or a `Spool`. Read a few MiB at a time; that may block, and raise `OSError`."""

    def __len__(self) -> int: ...

    def __getitem__(self, at: slice, /) -> bytes | memoryview: ...


class Storage(Readable, Protocol):
    """A `memoryview` or a `Spool`. Written slices must be equal or disjoint, and only written bytes may be read."""

    def __setitem__(self, at: slice, content: bytes | memoryview, /) -> None: ...


Allocator = Callable[[int], Storage]
"""Makes room for a number of bytes."""


def in_memory(size: int) -> memoryview:
    """The `Allocator` for most models."""
    return take_pages(size) if size >= POOLED_BYTES_MIN else memoryview(bytearray(size))


def stays_on_disk(model_bytes: int) -> bool:
    """Whether a daemon maps the files of such a model, and spools its private values."""
    return model_bytes > MEMORY_MODEL_BYTES_MAX


def allocator_for(model_bytes: int, folder: Path) -> Allocator:
    """Where the private values of such a model's rounds go. `folder` is on the member's disk."""
    return partial(Spool, folder) if stays_on_disk(model_bytes) else in_memory
