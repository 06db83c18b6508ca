"""Makes pooled BatchNorm statistics move as fast as plain PyTorch moves them on the members' joined batches.

In a round, a layer's running statistics (m, v) cover only a fraction p = 1 - (1 - momentum)^batches of the way to the
statistics of a member's batches. This fraction is the layer's progress. Pooling the results would miss most of the
spread between the members' means. So a member sends its targets, which `moments` pools into (M, V), and its progress:

    target = start + (end - start) / p        P = sum(w p) / W        m' = m + P (M - m)        v' = v + P (V - v)

A member at which a layer did not run has no targets. It sends (m, v) and counts as idle, and M and V leave it out.
"""

from collections.abc import Sequence
from fractions import Fraction
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.ml.normalization import STATISTICS_SCALE, NormLayer
from node.base.ml.vectors import Float32s, Vector, patched
from node.core.averaging.fedavg.elementary import exp, log
from node.core.averaging.sum.integers import Int32s
from node.core.averaging.sum.limbs import join, split

_Floats = NDArray[np.float64]

_LIMBS: Final = 2
VALUES_PER_LAYER: Final = 2 * _LIMBS
"""The weighted progress, and the weight if the member is idle."""
_FRACTION_BITS: Final = 32
_VARIANCE_RATIO_MIN: Final = 2.0**-24
"""The floor on a variance relative to the last one. Rounding can make a target negative."""


class Progress:
    """The running statistics in one model's flat vector. A `progress` has one value from 0 to 1 for each layer."""

    def __init__(self, layers: Sequence[NormLayer]) -> None:
        self._means = np.array([layer.mean + at for layer in layers for at in range(layer.channels)], np.intp)
        self._variances = np.array([layer.variance + at for layer in layers for at in range(layer.channels)], np.intp)
        self._positions = np.concatenate([self._means, self._variances])
        self._channels = [layer.channels for layer in layers]

    def targets(self, base: Float32s, trained: Vector, progress: Sequence[float]) -> Vector:
        """The trained model, with the statistics toward which its layers have moved."""
        start_mean, start_variance = self._read(base)
        end_mean, end_variance = self._read(trained)
        factors = self._inverses(progress)
        mean = start_mean + factors * (end_mean - start_mean)
        variance = start_variance + factors * (end_variance - start_variance)
        floor = _VARIANCE_RATIO_MIN * np.minimum(start_variance, end_variance)
        return patched(trained, self._positions, _encoded(mean, np.maximum(variance, floor)))

    def with_faster_means(self, base: Float32s, trained: Vector, progress: Sequence[float]) -> Vector:
        """The rule of jobs whose updates have no progress: the right spread, from means that move too fast."""
        change = np.subtract(trained[self._means], base[self._means], dtype=np.float64)
        return patched(trained, self._means, base[self._means] + change * np.sqrt(self._inverses(progress)))

    def advance(self, sums: Int32s, weight: int | Fraction, base: Float32s, model: Float32s) -> None:
        """Replace the pooled targets in `model` by the new statistics. They are finite for any `sums`."""
        shares = join(sums.reshape(_LIMBS, 2, -1)).astype(np.float64) / float(weight * 2**_FRACTION_BITS)
        moved, idle = np.repeat(np.clip(shares, 0.0, 1.0), self._channels, axis=1)
        active = np.maximum(1 - idle, 2.0**-_FRACTION_BITS)
        moved = np.minimum(moved, active)
        start_mean, start_variance = self._read(base)
        pooled_mean, pooled_variance = self._read(model)
        distance = (pooled_mean - start_mean) / active
        target_variance = (pooled_variance - idle * start_variance) / active - idle * distance * distance
        target_variance = np.maximum(target_variance, _VARIANCE_RATIO_MIN * pooled_variance)
        variance = (1 - moved) * start_variance + moved * target_variance
        model[self._positions] = _encoded(start_mean + moved * distance, variance)
        for positions in (self._means[moved == 0], self._variances[moved == 0]):
            model[positions] = base[positions]

    def _inverses(self, progress: Sequence[float]) -> _Floats:
        """1 / p for each channel, and 0 for an idle one."""
        return np.repeat([1 / value if value else 0.0 for value in progress], self._channels)

    def _read(self, model: Vector) -> tuple[_Floats, _Floats]:
        means, log_variances = model[self._means].astype(np.float64), model[self._variances].astype(np.float64)
        return means * STATISTICS_SCALE, exp(log_variances * STATISTICS_SCALE)


def _encoded(means: _Floats, variances: _Floats) -> _Floats:
    return np.concatenate([means, log(variances)]) / STATISTICS_SCALE


def encode_progress(progress: Sequence[float], weight: int | Fraction) -> Int32s:
    """The limbs of one member's progress, times `weight`."""
    idle = [float(value == 0) for value in progress]
    numbers = np.rint(np.array([*progress, *idle]) * float(weight * 2**_FRACTION_BITS)).astype(np.int64)
    return np.concatenate(split(numbers, _LIMBS)).astype(np.int32)
