"""Flat float32 models that are read in blocks, so that they need not be in memory."""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from node.base.buffers.storage import Readable

Float32s = NDArray[np.float32]


@dataclass(frozen=True, slots=True)
class LazyVector:
    """A read-only vector whose values are read or computed when it is indexed. That may block, and raise `OSError`."""

    size: int
    read: Callable[[int, int], Float32s]
    """Returns the values [start, stop)."""

    def __getitem__(self, at: slice | NDArray[np.intp]) -> Float32s:
        if isinstance(at, slice):
            start, stop, _ = at.indices(self.size)
            return self.read(start, stop)
        if not at.size:
            return np.zeros(0, np.float32)
        runs = np.split(at, np.flatnonzero(np.diff(at) != 1) + 1)
        return np.concatenate([self.read(int(run[0]), int(run[-1]) + 1) for run in runs])


Vector = Float32s | LazyVector


def vector_in(storage: Readable) -> LazyVector:
    """The little-endian values in memory or in a spool."""
    return LazyVector(len(storage) // 4, lambda start, stop: np.frombuffer(storage[4 * start : 4 * stop], "<f4"))


def window(vector: Vector, first: int, size: int) -> LazyVector:
    """A part of the vector, such as one tensor."""
    return LazyVector(size, lambda start, stop: vector[first + start : first + stop])


def patched(vector: Vector, positions: NDArray[np.intp], values: NDArray[np.float64]) -> LazyVector:
    """The vector with other values at a few positions."""
    order = np.argsort(positions)
    positions, values = positions[order], values[order]

    def read(start: int, stop: int) -> Float32s:
        block = vector[start:stop].copy()
        low, high = positions.searchsorted((start, stop))
        block[positions[low:high] - start] = values[low:high]
        return block

    return LazyVector(vector.size, read)
