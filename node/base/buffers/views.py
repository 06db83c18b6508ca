"""Ways to pass a model on without copying it."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import accumulate
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    # A program's own environment need not have the packages of a spool.
    from node.base.buffers.storage import Readable

BLOCK_BYTES: Final = 2 << 20

Buffer = bytes | memoryview


class Gathered:
    """Implements `Readable` as the concatenation of buffers, which must not change while it is in use."""

    def __init__(self, buffers: Iterable[Buffer]) -> None:
        self._views = [memoryview(buffer) for buffer in buffers]
        self._starts = list(accumulate(map(len, self._views), initial=0))

    def __len__(self) -> int:
        return self._starts[-1]

    def __bytes__(self) -> bytes:
        return b"".join(self._views)

    def __getitem__(self, at: slice) -> Buffer:
        start, stop, _ = at.indices(len(self))
        pieces = []
        while start < stop:
            index = bisect_right(self._starts, start) - 1
            first = self._starts[index]
            pieces.append(self._views[index][start - first : stop - first])
            start += len(pieces[-1])
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)


def blocks_of(content: "Readable") -> Iterator[Buffer]:
    """The content in blocks of `BLOCK_BYTES`. With a spool, this blocks and raises `OSError`."""
    if isinstance(content, bytes):
        content = memoryview(content)
    for start in range(0, len(content), BLOCK_BYTES):
        yield content[start : start + BLOCK_BYTES]
