"""Pools the running statistics of BatchNorm layers, from weighted sums of their first and second moments.

    mean = sum(w m) / W        variance = sum(w (v + m^2)) / W - mean^2

So the variance includes the spread between the members' means. Only sums are needed, never one member's values. The
subtraction cancels most digits when a mean is large, so moments don't use the update's scale: they are wide fixed-point
integers, split into limbs that are summed like any other value of an update. Pooling is exact and bit-identical on
every machine.
"""

import math
from collections.abc import Sequence
from fractions import Fraction
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from node.base.ml.normalization import STATISTICS_SCALE, NormLayer
from node.base.ml.vectors import Vector
from node.core.averaging.fedavg.elementary import log
from node.core.averaging.sum.limbs import join, split, split_balanced

MEAN_LIMBS: Final = 3
SQUARE_LIMBS: Final = 6
VALUES_PER_CHANNEL: Final = MEAN_LIMBS + SQUARE_LIMBS
FRACTION_BITS: Final = 28
"""Means are multiples of 2^-28, and second moments of 2^-56. One such step is also the floor on the variance."""
MAGNITUDE_MAX: Final = 2.0**34
"""The largest mean and standard deviation that the limbs hold."""


class Moments:
    """The running statistics in one model's flat vector."""

    def __init__(self, layers: Sequence[NormLayer] = ()) -> None:
        self._means = np.array([layer.mean + at for layer in layers for at in range(layer.channels)], np.intp)
        self._variances = np.array([layer.variance + at for layer in layers for at in range(layer.channels)], np.intp)
        self.positions = np.sort(np.concatenate([self._means, self._variances]))
        """The indices of the statistics in the flat vector."""
        self.length = added_values(layers)

    def fit(self, model: Vector) -> bool:
        """Whether the model's statistics are finite and within the range of the encoding."""
        means, log_variances = self._read(model)
        return bool((np.abs(means) < MAGNITUDE_MAX).all() and (log_variances < 2 * math.log(MAGNITUDE_MAX)).all())

    def encode(self, model: Vector, fraction: int | Fraction = 1) -> NDArray[np.int32]:
        """The limbs of one member's moments, times a `fraction` of at most 1. They must `fit`."""
        means, log_variances = self._read(model)
        first = _integers(np.ldexp(means * float(fraction), FRACTION_BITS))
        variances = np.ldexp(np.exp(log_variances) * float(fraction), 2 * FRACTION_BITS)
        second = _integers(variances) + _weighted_squares(first, fraction)
        return np.concatenate([*split(first, MEAN_LIMBS), *split(second, SQUARE_LIMBS)]).astype(np.int32)

    def encode_weighted(self, model: Vector, weight: int | Fraction, dither: NDArray[np.float64]) -> NDArray[np.int32]:
        """The limbs of one member's moments times `weight`, for a sum without weights. They must `fit`.

        `dither` is uniform in [-1/2, 1/2), in three rows with one value per channel. The first two blur the float32
        grid: see `Dither.quantize`. The third fills the bits below the float64 precision of the weighted variance.
        If those were zero, the low bits of the sum would confirm a guess of each member's mean.
        """
        means, log_variances = self._read(model)
        mean_dither, variance_dither, low_dither = dither
        means += mean_dither * np.maximum(np.spacing(np.abs(means).astype(np.float32)), 2.0**-FRACTION_BITS)
        log_variances += variance_dither * np.spacing(np.maximum(np.abs(log_variances), 1.0).astype(np.float32))
        first = _integers(np.ldexp(means * float(weight), FRACTION_BITS))
        variances = np.ldexp(np.exp(log_variances) * float(weight), 2 * FRACTION_BITS)
        second = _integers(variances) + _integers(low_dither * np.spacing(variances)) + _weighted_squares(first, weight)
        limbs = [*split_balanced(first, MEAN_LIMBS), *split_balanced(second, SQUARE_LIMBS)]
        return np.concatenate(limbs).astype(np.int32)

    def pool(self, sums: NDArray[np.int32], weight: int | Fraction, model: NDArray[np.float32]) -> None:
        """Write the pooled statistics into `model`. They are finite for any `sums`, even malicious ones."""
        limbs = sums.astype(object).reshape(VALUES_PER_CHANNEL, self._means.size)
        first, second = join(limbs[:MEAN_LIMBS]), join(limbs[MEAN_LIMBS:])
        # Multiplying the sums and the weight alike keeps everything in integers.
        first *= weight.denominator
        second *= weight.denominator
        weight = weight.numerator
        scaled_variances = np.maximum(second * weight - first * first, weight**2)
        # Python rounds the quotient of two integers correctly.
        self._write(model, first / (weight << FRACTION_BITS), scaled_variances / (weight**2 << 2 * FRACTION_BITS))

    def _read(self, model: Vector) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
        means, log_variances = model[self._means].astype(np.float64), model[self._variances].astype(np.float64)
        return means * STATISTICS_SCALE, log_variances * STATISTICS_SCALE

    def _write(self, model: NDArray[np.float32], means: NDArray[Any], variances: NDArray[Any]) -> None:
        model[self._means] = means.astype(np.float64) / STATISTICS_SCALE
        model[self._variances] = log(variances.astype(np.float64)) / STATISTICS_SCALE


def added_values(layers: Sequence[NormLayer]) -> int:
    """How many values the moments add to an update."""
    return VALUES_PER_CHANNEL * sum(layer.channels for layer in layers)


def _weighted_squares(weighted_means: NDArray[Any], weight: int | Fraction) -> NDArray[Any]:
    """w m^2 from w m, rounded down."""
    squares: NDArray[Any] = weighted_means * weighted_means * weight.denominator // weight.numerator
    return squares


def _integers(values: NDArray[np.float64]) -> NDArray[Any]:
    """Round to arbitrary-precision integers."""
    return np.array([round(value) for value in values.tolist()], dtype=object)
