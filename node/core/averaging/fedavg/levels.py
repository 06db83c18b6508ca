"""The public levels that scale a secure job's rotated leaves, and how they follow the sums. See `sum.rotation`.

A *block* is a leaf that lies inside one tensor of parameters. Other leaves stay at full width. The model file has a
byte for each block, so members that train on one base have the same levels, and keep no other state:

- 0 if the block has never changed;
- `WRAPPED` if its last sum has wrapped. It then has full width for a round, which measures it again;
- otherwise the level of its last nonzero sum, or its previous level less `_FALL_MAX` if that is more.

A block is expected to change at least as much as its tensor does on average, so that an embedding's silent rows can
start to learn. A tensor that has never changed has full width, and so has the whole of a job's first round.

All arithmetic is on integers, or is rounded exactly by IEEE 754, so every member computes the same bytes.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import pairwise
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.ml import kernels
from node.base.ml.normalization import Span
from node.core.averaging.sum.integers import Int32s, RuleError
from node.core.averaging.sum.layout import Layout
from node.core.averaging.sum.leaves import Chunk
from node.core.averaging.sum.reduction import Total
from node.core.averaging.sum.rotation import LEVEL_MAX, level_rms, rounding_variance

WRAPPED: Final = 255
_FALL_MAX: Final = 3
"""In a round, a block's expected RMS falls at most to 2^(-3/8), or 77%."""
_MEAN_SQUARES: Final = np.concatenate([[0.0], np.square(level_rms(np.arange(1, LEVEL_MAX + 1)))])
"""By level."""


@dataclass(frozen=True, slots=True)
class Blocks:
    """Where a model's blocks are."""

    leaves: NDArray[np.int64]
    """The index of each block's leaf, in ascending order."""
    bounds: Sequence[int]
    """The first block of each tensor that has any, and the number of all."""

    @classmethod
    def of(cls, layout: Layout, parameters: Iterable[Span]) -> Blocks:
        """`parameters` are the tensors that are no buffers. A model whose leaves have padding has no blocks."""
        leaves: list[int] = []
        bounds = [0]
        for tensor in parameters:
            inside = range(-(-tensor.start // layout.leaf), tensor.stop // layout.leaf)
            if inside and layout.width == layout.leaf:
                leaves += inside
                bounds.append(len(leaves))
        return cls(np.array(leaves, np.int64), bounds)


class Levels:
    """The levels of one round."""

    def __init__(self, blocks: Blocks, stored: bytes) -> None:
        """Raises `RuleError` for invalid bytes."""
        levels = np.frombuffer(stored, np.uint8).astype(np.int64)
        self._wrapped = levels == WRAPPED
        self._own = np.where(self._wrapped, 0, levels)
        if levels.size != blocks.leaves.size or (self._own > LEVEL_MAX).any():
            raise RuleError(f"the model needs a valid level for each of its {blocks.leaves.size} blocks")
        self._blocks = blocks

    @property
    def wrapped_blocks(self) -> int:
        """How many blocks the previous round has discarded."""
        return int(self._wrapped.sum())

    def by_leaf(self, count: int) -> bytes:
        """`Layout.levels` for this many leaves."""
        levels = np.zeros(count, np.uint8)
        levels[self._blocks.leaves] = self._expected()
        return levels.tobytes()

    def following(self, sums: MeasuredSums, contributors: int, present: Fraction) -> bytes:
        """The next round's bytes. `present` is the contributors' share of the weights, as absent members may return."""
        leaves = self._blocks.leaves
        expected = self._expected()
        mean_squares = sums.mean_squares[leaves]
        # The rounding noise must not keep a level up.
        noise = np.where(expected, contributors * rounding_variance(expected, sums.layout.aggregation.bits), 0)
        measured = _levels_of((mean_squares - noise) / float(present * present))
        changed = np.maximum(np.maximum(measured, self._own - _FALL_MAX), 1)
        levels = np.where(mean_squares, changed, self._own)
        levels[np.isin(leaves, list(sums.wrapped))] = WRAPPED
        return levels.astype(np.uint8).tobytes()

    def _expected(self) -> NDArray[np.int64]:
        expected = self._own.copy()
        for start, stop in pairwise(self._blocks.bounds):
            tensor = expected[start:stop]
            mean_square = math.fsum(_MEAN_SQUARES[tensor]) / tensor.size
            np.maximum(tensor, _levels_of(np.array(mean_square)), out=tensor)
        expected[self._wrapped] = 0
        return expected


class MeasuredSums:
    """Passes on a round's sum, and measures its whole leaves meanwhile. Implements `Sums`."""

    def __init__(self, total: Total) -> None:
        self.layout = total.layout
        self.weight = total.weight
        self.wrapped = total.wrapped
        self.mean_squares = np.zeros(total.layout.count)
        """By leaf, in weighted steps."""
        self._total = total

    def blocks(self, chunks: Iterable[Chunk] | None = None) -> Iterator[tuple[int, Int32s]]:
        """See `Total`."""
        width = self.layout.width
        for start, sums in self._total.blocks(chunks):
            first = start // width
            count = sums.size // width
            rows = sums[: count * width].reshape(count, width)
            self.mean_squares[first : first + count] = kernels.sum_squares(rows) / width
            yield start, sums


def _levels_of(mean_squares: NDArray[np.float64]) -> NDArray[np.int64]:
    """The lowest levels that expect at least these."""
    return np.minimum(_MEAN_SQUARES.searchsorted(mean_squares), LEVEL_MAX)
