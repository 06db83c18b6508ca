"""Rounds a secure job's weighted steps to the scales of its 16-bit ring.

No value is clipped to fit the ring. Peers can influence the scales, and could choose one that clips only one member.
The difference to an unclipped sum would then show that member's values.

Stochastic rounding alone has a variance that depends on each value, which repeated rounds would reveal. So Gaussian
noise is added first.
"""

from collections.abc import Callable, Sequence
from functools import cache
from statistics import NormalDist
from typing import Final

import numpy as np

from node.base.messages import Message
from node.base.ml import kernels
from node.base.ml.precision import is_drowned
from node.core.averaging.fedavg.scales import LEVEL_MAX, Scales
from node.core.averaging.sum.integers import Int32s
from node.core.averaging.sum.layout import Layout
from node.core.averaging.sum.masks import Keystream
from node.core.averaging.sum.packing import Contribution

_NOISE: Final = NormalDist(0, 0.8)
"""In units of the ring. At 0.6, the parity of a sum of two still showed signs after 10,000 repeats."""
_SAMPLE_STRIDE: Final = 61
"""The rounding error is estimated from every so many values."""
_DROWNED: Final = Message.warning(
    "update-drowned",
    "Rounding to 16 bits drowns much of the update in noise, which stays in the model. A tensor's noise halves "
    "in each of a job's first {rounds} rounds, as far as its largest change allows. To avoid it, propose the job again "
    "without bits = 16. A lower max_update in its [aggregation] table only reduces the noise of the first rounds.",
    rounds=LEVEL_MAX,
)


@cache
def _noise_table(shift: int) -> Int32s:
    """2^16 equally likely values of the noise, in weighted steps."""
    half = np.rint([_NOISE.inv_cdf((at + 0.5) / (1 << 16)) * (1 << shift) for at in range(1 << 15)])
    return np.concatenate([half, -half]).astype(np.int32)


class Narrowed(Contribution):
    """A dithered and weighted contribution, whose narrow leaves are rounded stochastically to the public scales."""

    is_weighted = True

    def __init__(
        self,
        steps: Contribution,
        layout: Layout,
        scales: Scales,
        *,
        weight: float,
        secret: Callable[[str], bytes],
        warn: Callable[[Sequence[str]], None],
    ) -> None:
        """`secret` derives this update's key for a purpose. `warn` gets any warnings after the last block."""
        assert steps.is_weighted
        self.length = steps.length
        self._steps, self._layout, self._scales, self._warn = steps, layout, scales, warn
        self._weight, self._rounding = weight, Keystream(secret("rounding"))
        self._changed, self._squares, self._error_squares = np.zeros((3, len(scales.levels)))

    def values(self, start: int, stop: int) -> Int32s:
        """[start, stop) must be one of the layout's blocks."""
        steps = self._steps.values(start, stop)
        if not self._layout.is_narrow(start // self._layout.width):
            return steps
        values: Int32s = self._rounding.read(4 * start, 4 * steps.size).view("<i4")
        for tensor, at in self._scales.parts(start, steps.size):
            part, shift = values[at], self._scales.shift(tensor)
            kernels.narrow(steps[at], _noise_table(shift), shift, part)
            sample = steps[at][::_SAMPLE_STRIDE].astype(np.float64)
            self._changed[tensor] += np.count_nonzero(sample)
            self._squares[tensor] += np.square(sample).sum()
            self._error_squares[tensor] += np.square(sample - (part[::_SAMPLE_STRIDE] << shift)).sum()
        return values

    def finish(self) -> None:
        # All members add the same error to the mean, so a small weight alone is no reason to warn.
        allowance = max(self._scales.mean_weight / self._weight, 1)
        if is_drowned(self._changed, self._squares, self._error_squares / allowance**2):
            self._warn([_DROWNED])
