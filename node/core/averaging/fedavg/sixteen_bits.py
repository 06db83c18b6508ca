"""The 16-bit encoding of secure jobs that were proposed before protocol version 7. Later ones use `levels`.

The weighted steps are divided by a power of two, and rounded stochastically into the leaves of `sum.ring`. The variance
of that rounding depends on each value, which repeated rounds would reveal, so Gaussian noise is added first. No value
is clipped to fit. Peers can influence the scales, and could choose one that clips only one member. The difference to an
unclipped sum would then show that member's values.

Each tensor has a *level*: how often its range has been halved. At level 0, no sum can wrap. The model file has a
byte for each tensor, so members that train on one base have the same scales. Its low four bits are the level. The high
four count the finest levels that are ruled out, because an earlier sum would not fit them.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from fractions import Fraction
from functools import cache
from itertools import accumulate
from statistics import NormalDist
from typing import Final

import numpy as np

from node.core.averaging.sum.integers import Int32s, RuleError
from node.core.averaging.sum.layout import Layout
from node.core.averaging.sum.leaves import Chunk
from node.core.averaging.sum.masks import STEPS_MAX, Keystream
from node.core.averaging.sum.packing import Contribution
from node.core.averaging.sum.reduction import Total
from node.core.averaging.sum.ring import RING_MAX

LEVEL_MAX: Final = 10
"""The floor. It resolves about as finely as a 32-bit job."""
HEADROOM: Final = 32
"""The next range is at least this many times the peak of the sum."""
RETURN_HEADROOM: Final = 2
"""It is also at least this many times any earlier peak, since a learning rate schedule may restart."""
WRAP_LEVELS: Final = 3
"""A wrapped sum hides its peak, so the range stays at least this many levels wider."""
ERROR_MAX: Final = 5
"""Noise and rounding change a member's integer by less than this."""
TENSOR_VALUES_MIN: Final = 16
"""Smaller tensors keep all their bits. Their mean says little about the updates, and a member could cancel it."""
_NOISE: Final = NormalDist(0, 0.8)
"""In units of the ring. At 0.6, the parity of a sum of two still showed signs after 10,000 repeats."""


class Scales:
    """The scales of one round."""

    def __init__(self, sizes: Sequence[int], stored: bytes, weights: Sequence[int]) -> None:
        """`sizes` are the tensors', and `weights` those of all participants. Raises `RuleError` for invalid bytes."""
        if len(stored) != len(sizes) or any(max(divmod(byte, 16)) > LEVEL_MAX for byte in stored):
            raise RuleError(f"the model needs a scale from 0 to {LEVEL_MAX} for each of its {len(sizes)} tensors")
        self.levels, self._finest = [byte % 16 for byte in stored], [LEVEL_MAX - byte // 16 for byte in stored]
        self.weight = sum(weights)
        most = RING_MAX - ERROR_MAX * len(weights)
        self._shift_max = max(((STEPS_MAX * sum(weights) - 1) // most).bit_length(), LEVEL_MAX)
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

    def following(self, tensor: int, peak: int, *, has_wrapped: bool = False) -> int:
        """The tensor's byte after a round in which its sum had this peak, in weighted steps."""
        level, finest = self.levels[tensor], self._finest[tensor]
        if has_wrapped:
            level, finest = 0, max(min(finest, level - WRAP_LEVELS), 0)
        # A frozen tensor keeps its range for the round in which it starts to learn.
        elif peak:
            finest = min(finest, self._fitting(RETURN_HEADROOM * peak))
            level = min(level + 1, finest, self._fitting(HEADROOM * peak))
        return 16 * (LEVEL_MAX - finest) + level

    def _fitting(self, steps: int) -> int:
        return max(((RING_MAX << self._shift_max) // steps).bit_length() - 1, 0)


class Narrowed(Contribution):
    """A dithered and weighted contribution, whose narrow leaves are rounded stochastically to the public scales."""

    is_weighted = True

    def __init__(self, steps: Contribution, layout: Layout, scales: Scales, secret: Callable[[str], bytes]) -> None:
        """`secret` derives this update's key for a purpose."""
        assert steps.is_weighted
        self.length = steps.length
        self._steps = steps
        self._layout = layout
        self._scales = scales
        self._rounding = Keystream(secret("rounding"))

    def values(self, start: int, stop: int) -> Int32s:
        """[start, stop) must be one of the layout's blocks."""
        steps = self._steps.values(start, stop)
        if not self._layout.is_narrow(start // self._layout.width):
            return steps
        words: Int32s = self._rounding.read(4 * start, 4 * steps.size).view("<i4")
        for tensor, at in self._scales.parts(start, steps.size):
            _round(steps[at], self._scales.shift(tensor), words[at])
        return words


class Widened:
    """A sum of `Narrowed` contributions in weighted steps, as a 32-bit job would have it. Implements `Sums`.

    A leaf that has wrapped counts as zero, like an overflowing step in mixed-precision training.
    """

    def __init__(self, total: Total, scales: Scales, *, at_least: bool = False) -> None:
        """`at_least` gives lower bounds for the magnitudes of a single update instead, which may have wrapped."""
        self.layout, self.weight = total.layout, total.weight
        self._total, self._scales, self._at_least = total, scales, at_least
        self._peaks = [0] * len(scales.levels)

    def blocks(self, chunks: Iterable[Chunk] | None = None) -> Iterator[tuple[int, Int32s]]:
        """See `Total`."""
        width = self.layout.width
        for start, sums in self._total.blocks(chunks):
            is_narrow = self.layout.is_narrow(start // width)
            if is_narrow and self._at_least:
                sums -= np.clip(sums, -ERROR_MAX, ERROR_MAX)
            elif is_narrow:
                for low in range(0, sums.size, width):
                    if (start + low) // width in self._total.wrapped:
                        sums[low : low + width] = 0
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

    def next_scales(self, present: Fraction | None = None) -> bytes:
        """The next round's scales, once all blocks have been read. They leave room for members that were absent.

        `present` is the contributors' share of the effective weights, by default that of the whole ones.
        """
        if present is None:
            present = Fraction(self.weight, self._scales.weight)
        width, scales = self.layout.width, self._scales
        wrapped = {tensor for leaf in self._total.wrapped for tensor, _ in scales.parts(leaf * width, width)}
        return bytes(
            scales.following(tensor, peak // present, has_wrapped=tensor in wrapped)
            for tensor, peak in enumerate(self._peaks)
        )


def _round(steps: Int32s, shift: int, words: Int32s) -> None:
    """Replace random `words` by `(steps + noise) / 2^shift`, rounded stochastically. Zero steps get no noise.

    The high half of each word chooses the noise, and the low half rounds.
    """
    noise = _noise_table(shift).take(words.view("<u2")[1::2])
    noise *= steps != 0
    words &= (1 << shift) - 1
    words += noise
    words += steps
    words >>= shift


@cache
def _noise_table(shift: int) -> Int32s:
    """2^16 equally likely values of the noise, in weighted steps."""
    half = np.rint([_NOISE.inv_cdf((at + 0.5) / (1 << 16)) * (1 << shift) for at in range(1 << 15)])
    return np.concatenate([half, -half]).astype(np.int32)
