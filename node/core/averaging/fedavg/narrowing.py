"""Rounds a secure job's weighted steps to 16 bits, and carries what doesn't fit over to the next round."""

import math
from collections.abc import Callable, Sequence
from typing import Final

import numpy as np

from node.core.averaging.fedavg.scales import LEVEL_MAX, Scales
from node.core.averaging.fedavg.vectors import Float32s
from node.core.averaging.sum.integers import VALUE_BITS, Int32s
from node.core.averaging.sum.layout import Layout
from node.core.averaging.sum.masks import Keystream
from node.core.averaging.sum.packing import Contribution

CARRY: Final = np.dtype([("position", "<u4"), ("change", "<f4")])
"""A carry is a sequence of these records: the part of each clipped change that was not sent."""
_SAMPLE_STRIDE: Final = 61
"""The rounding error is estimated from every so many values."""
_ERROR_SHARE_MAX: Final = 0.5
"""A tensor's change is drowned if the rounding error is more than this share of it."""
_DROWNED_SHARE_MAX: Final = 0.1
"""A few drowned values are normal, such as those of a bias before a normalization layer."""


def with_carry(new: Float32s, carry: bytes) -> Float32s:
    """The trained model plus an earlier round's carry."""
    if not carry:
        return new
    records, new = np.frombuffer(carry, CARRY), new.copy()
    new[records["position"]] += records["change"]
    return new


class Narrowed(Contribution):
    """A dithered and weighted contribution, whose narrow leaves are rounded stochastically to the public scales."""

    is_weighted = True

    def __init__(
        self,
        steps: Contribution,
        layout: Layout,
        scales: Scales,
        *,
        weight: int,
        secret: Callable[[str], bytes],
        keep: Callable[[bytes, Sequence[int]], None],
        warn: Callable[[Sequence[str]], None],
        is_last: bool = False,
    ) -> None:
        """`secret` derives this update's key for a purpose. `is_last` says that no round follows.

        After the last block, `keep` gets the carry and each tensor's number of clipped values, and `warn` any warnings.
        """
        assert steps.is_weighted
        self.length = steps.length
        self._steps, self._layout, self._scales, self._keep, self._warn = steps, layout, scales, keep, warn
        self._weight, self._is_last = weight, is_last
        self._step = math.ldexp(1.0, scales.exponent - VALUE_BITS + 1) / weight
        self._rounding, self._clipping = Keystream(secret("rounding")), Keystream(secret("clipping"))
        self._carry: list[bytes] = []
        self._clipped = [0] * len(scales.levels)
        self._changed, self._squares, self._error_squares = np.zeros((3, len(scales.levels)))

    def values(self, start: int, stop: int) -> Int32s:
        """[start, stop) must be one of the layout's blocks."""
        steps = self._steps.values(start, stop)
        if not self._layout.is_narrow(start // self._layout.width):
            return steps
        values: Int32s = self._rounding.read(4 * start, 4 * steps.size).view("<i4")
        for tensor, at in self._scales.parts(start, steps.size):
            part, shift = values[at], self._scales.shift(tensor)
            part &= (1 << shift) - 1
            part += steps[at]
            part >>= shift
            sample = steps[at][::_SAMPLE_STRIDE].astype(np.float64)
            self._changed[tensor] += np.count_nonzero(sample)
            self._squares[tensor] += np.square(sample).sum()
            self._error_squares[tensor] += np.square(sample - (part[::_SAMPLE_STRIDE] << shift)).sum()
            if max(-int(part.min()), int(part.max())) > self._scales.limit:
                self._clipped[tensor] += self._clip(part, steps[at], start + at.start, shift)
        return values

    def finish(self) -> None:
        carry, self._carry, self.clipped = b"".join(self._carry), [], sum(self._clipped)
        self._keep(carry, self._clipped)
        if notes := [*self._clipping_notes(), *self._rounding_notes()]:
            self._warn(notes)

    def _clip(self, values: Int32s, steps: Int32s, start: int, shift: int) -> int:
        """Replace each value beyond the limit with a random one within it. Returns their number.

        If they were set to the limit, the sum modulo the limit would be the value of the only unclipped member. If they
        kept their signs, a peer that knows those could subtract half of the noise.
        """
        limit = self._scales.limit
        (over,) = np.nonzero(np.abs(values) > limit)
        noise = self._clipping.read(4 * start, 4 * values.size).view("<u4")[over] % (2 * limit + 1)
        values[over] = noise.astype(np.int32) - limit
        records = np.empty(over.size, CARRY)
        records["position"], records["change"] = start + over, (steps[over] - (values[over] << shift)) * self._step
        self._carry.append(records.tobytes())
        return over.size

    def _clipping_notes(self) -> list[str]:
        if not self.clipped:
            return []
        fate = (
            "They are lost, because this is the last round. Continue the job, or repeat it without bits = 16."
            if self._is_last
            else "The next round sends them. They are lost if the job ends first, or if a participant drops out."
        )
        return [f"{self.clipped:,} values of the update exceed the 16-bit range. {fate}"]

    def _rounding_notes(self) -> list[str]:
        # All members add the same error to the mean, so a small weight alone is no reason to warn.
        share = _ERROR_SHARE_MAX * max(self._scales.mean_weight / self._weight, 1)
        drowned = self._error_squares > share**2 * self._squares
        if self._changed[drowned].sum() <= _DROWNED_SHARE_MAX * self._changed.sum():
            return []
        return [
            "Rounding to 16 bits drowns much of the update in noise, which stays in the model. The noise halves in "
            f"each of a job's first {LEVEL_MAX} rounds. To avoid it, lower max_update in the job's [aggregation] table "
            "to a few times the largest change of a parameter in one round, or remove bits = 16."
        ]
