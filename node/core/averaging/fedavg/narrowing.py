"""Rounds a secure job's weighted steps to 16 bits, and carries what doesn't fit over to the next round."""

import math
from collections.abc import Callable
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
        keep: Callable[[bytes], None],
        log: Callable[[str], None],
    ) -> None:
        """`secret` derives this update's key for a purpose. After the last block, `keep` gets the carry."""
        assert steps.is_weighted
        self.length = steps.length
        self._steps, self._layout, self._scales, self._keep, self._log = steps, layout, scales, keep, log
        self._step = math.ldexp(1.0, scales.exponent - VALUE_BITS + 1) / weight
        self._rounding, self._clipping = Keystream(secret("rounding")), Keystream(secret("clipping"))
        self._carry: list[bytes] = []
        self._squares = self._error_squares = 0.0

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
            self._squares += float(np.square(sample).sum())
            self._error_squares += float(np.square(sample - (part[::_SAMPLE_STRIDE] << shift)).sum())
            if max(-int(part.min()), int(part.max())) > self._scales.limit:
                self._clip(part, steps[at], start + at.start, shift)
        return values

    def finish(self) -> None:
        carry, self._carry = b"".join(self._carry), []
        self._keep(carry)
        if self.clipped:
            self._log(f"{self.clipped:,} values of the update exceed the 16-bit range; the next round sends the rest")
        if self._error_squares > self._squares:
            self._log(
                "the update is smaller than the error of rounding it to 16 bits. That error shrinks in each of the "
                f"first {LEVEL_MAX} rounds; to avoid it, lower max_update in the job's [aggregation] table"
            )

    def _clip(self, values: Int32s, steps: Int32s, start: int, shift: int) -> None:
        """Give each value beyond the limit a random magnitude within it.

        If they were set to the limit, the sum modulo the limit would be the value of the only unclipped member.
        """
        (over,) = np.nonzero(np.abs(values) > self._scales.limit)
        magnitudes = self._clipping.read(4 * start, 4 * values.size).view("<u4")[over] % (self._scales.limit + 1)
        values[over] = np.sign(values[over]) * magnitudes
        records = np.empty(over.size, CARRY)
        records["position"], records["change"] = start + over, (steps[over] - (values[over] << shift)) * self._step
        self._carry.append(records.tobytes())
        self.clipped += over.size
