"""Encodes BatchNorm statistics so that trimming each slot on its own keeps them within the honest members' range.

`moments` doesn't allow that: its limbs mean nothing on their own, and by shifting the two moments in opposite
directions an attacker could cancel a variance. Here the same slots hold the log variance, and the change of the mean at
eight scales, each saturating. The result uses the finest scale that isn't saturated. The variance is a trimmed
geometric mean, and omits the spread between the members' means.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np

from node.base.ml.normalization import STATISTICS_SCALE, NormLayer
from node.base.ml.vectors import Float32s, Vector
from node.core.averaging.fedavg.moments import VALUES_PER_CHANNEL
from node.core.averaging.sum.integers import VALUE_MAX, Int32s

_MEAN_STEPS: Final = [2.0 ** (6 * at - 28) for at in range(VALUES_PER_CHANNEL - 1)]
"""Each is 64 times the one before, so a change keeps about 15 bits. The last reaches 2^35."""
_LOG_VARIANCE_STEP: Final = 2.0**-15
_STEPS: Final = np.array([*_MEAN_STEPS, _LOG_VARIANCE_STEP])[:, None] / STATISTICS_SCALE


class RobustStatistics:
    """The running statistics in one model's flat vector."""

    def __init__(self, layers: Sequence[NormLayer]) -> None:
        self._means = np.array([layer.mean + at for layer in layers for at in range(layer.channels)], np.intp)
        self._variances = np.array([layer.variance + at for layer in layers for at in range(layer.channels)], np.intp)

    def encode(self, base: Float32s, new: Vector) -> Int32s:
        """The slots of one member's statistics, which must not be NaN."""
        change = np.subtract(new[self._means], base[self._means], dtype=np.float64)
        steps = np.vstack([*[change] * len(_MEAN_STEPS), new[self._variances]]) / _STEPS
        slots: Int32s = np.clip(np.rint(steps), -VALUE_MAX, VALUE_MAX).astype(np.int32).reshape(-1)
        return slots

    def pool(self, sums: Int32s, count: int, base: Float32s, model: Float32s) -> None:
        """Write the statistics into `model`, given the sums of `count` values in each slot."""
        slots = sums.astype(np.float64).reshape(VALUES_PER_CHANNEL, -1)
        means = slots * _STEPS / count
        change = means[-2]
        for scale in reversed(range(len(_MEAN_STEPS) - 1)):
            # One saturated value is enough to reach this bound, unless values of the other sign offset it.
            change = np.where(np.abs(slots[scale]) < VALUE_MAX, means[scale], change)
        model[self._means] = base[self._means] + change
        model[self._variances] = means[-1]
