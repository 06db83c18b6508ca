"""The public scales with which the weighted steps of a secure job fit into 16 bits.

Each tensor has a *level*: how often its range has been halved. At level 0, `max_update` fits for every member. The
levels are part of the model file, so members that train on one base have the same ones.
"""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final

import numpy as np

from node.core.averaging.sum.integers import Int32s, RuleError
from node.core.averaging.sum.masks import STEPS_MAX
from node.core.averaging.sum.reduction import Sums
from node.core.averaging.sum.ring import RING_MAX

LEVEL_MAX: Final = 10
"""The floor. It resolves about as finely as a 32-bit job, and a hostile scale can clip no smaller changes than it."""
HEADROOM: Final = 8
"""The next limit is at least this many times the peak of the sum."""
JUMP_LEVELS: Final = 5
"""A clipped sum doesn't show how large the updates were, so the range then grows 32-fold."""
TENSOR_VALUES_MIN: Final = 16
"""Smaller tensors keep all their bits. Their mean says little about the updates, and a member could cancel it."""
UNANSWERED_MAX: Final = 31
"""Each clipped value makes the range grow with a probability of a half or more, whatever the other members send."""


def follow_levels(before: bytes, levels: bytes, rounds: int, clipped: Sequence[int]) -> tuple[int, ...]:
    """Check `levels` against those that a member used `rounds` earlier. Raises `RuleError` if no true sums give them.

    `clipped` counts, for each tensor, the member's values that sums have clipped since the range last grew. Returns the
    counts that still stand.
    """
    unanswered = []
    for old, level, count in zip(before, levels, clipped, strict=True):
        if level > old + rounds:
            raise RuleError("the model's 16-bit scales have shrunk faster than by half per round")
        has_grown = level < max(old - JUMP_LEVELS, 0) + rounds
        if count > UNANSWERED_MAX and not has_grown:
            raise RuleError("the model's 16-bit scales have not grown, although they clipped this member's update")
        unanswered.append(0 if has_grown else count)
    return tuple(unanswered)


class Scales:
    """The scales of one round."""

    def __init__(self, sizes: Sequence[int], levels: bytes, weights: Sequence[int], exponent: int) -> None:
        """`sizes` are the tensors', and `weights` those of all participants. Raises `RuleError` for invalid levels."""
        if len(levels) != len(sizes) or max(levels, default=0) > LEVEL_MAX:
            raise RuleError(f"the model needs a scale from 0 to {LEVEL_MAX} for each of its {len(sizes)} tensors")
        self.levels, self.exponent, self.mean_weight = levels, exponent, sum(weights) / len(weights)
        self.limit = RING_MAX // len(weights)
        """The largest integer that a member sends, whatever its weight. No set of contributors can make a sum wrap."""
        self._shift_max = max(((STEPS_MAX * max(weights) - 1) // self.limit).bit_length(), LEVEL_MAX)
        self._bounds = list(accumulate(sizes, initial=0))

    def shift(self, tensor: int) -> int:
        """A 16-bit integer of this tensor counts 2^shift weighted steps."""
        return self._shift_max - self.levels[tensor]

    def parts(self, start: int, size: int) -> Iterator[tuple[int, slice]]:
        """The tensors in a block of `size` values from `start` on, and where each is in that block."""
        for tensor in range(bisect_right(self._bounds, start) - 1, len(self.levels)):
            low, high = max(self._bounds[tensor] - start, 0), min(self._bounds[tensor + 1] - start, size)
            if low >= size:
                return
            if low < high:
                yield tensor, slice(low, high)

    def next_level(self, tensor: int, peak: int) -> int:
        """The level after a round in which the tensor's sum had this peak, in weighted steps."""
        level, limit = self.levels[tensor], self.limit << self.shift(tensor)
        if peak == 0:
            # A frozen tensor keeps its range for the round in which it starts to learn.
            return level
        if 2 * peak > limit:
            return max(level - JUMP_LEVELS, 0)
        spare = (4 * limit // (HEADROOM * peak)).bit_length() - 3
        return min(max(level + min(spare, 1), 0), LEVEL_MAX)


class Widened:
    """A sum of `Narrowed` contributions in weighted steps, as a 32-bit job would have it. Implements `Sums`."""

    def __init__(self, total: Sums, scales: Scales, *, at_least: bool = False) -> None:
        """`at_least` subtracts what rounding may have added to the magnitudes of a single update."""
        self.layout, self.weight = total.layout, total.weight
        self._total, self._scales, self._at_least = total, scales, at_least
        self._peaks = [0] * len(scales.levels)

    def blocks(self) -> Iterator[tuple[int, Int32s]]:
        """See `Total`."""
        for start, sums in self._total.blocks():
            is_narrow = self.layout.is_narrow(start // self.layout.width)
            if is_narrow and self._at_least:
                sums -= np.sign(sums)
            for tensor, at in self._scales.parts(start, sums.size):
                part, shift = sums[at], self._scales.shift(tensor) if is_narrow else 0
                peak = max(-int(part.min()), int(part.max())) << shift
                self._peaks[tensor] = max(self._peaks[tensor], peak)
                if peak > (most := STEPS_MAX * self.weight):
                    # A malicious contributor can fill the ring, which holds more than any honest mean.
                    part[:] = np.clip(part.astype(np.int64) << shift, -most, most)
                else:
                    part <<= shift
            yield start, sums

    def next_levels(self) -> bytes:
        """The next round's levels, once all blocks have been read."""
        return bytes(self._scales.next_level(tensor, peak) for tensor, peak in enumerate(self._peaks))
