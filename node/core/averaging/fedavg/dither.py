"""Quantization for secure jobs: weights an update before it is masked, and dithers it so that the sum hides it."""

import math
from collections.abc import Callable
from fractions import Fraction

import numpy as np
from numpy.typing import NDArray

from node.base.ml import kernels
from node.base.ml.vectors import Float32s, Vector
from node.core.averaging.fedavg.moments import Moments
from node.core.averaging.fedavg.vectors import NOT_FINITE
from node.core.averaging.sum.integers import VALUE_BITS, Int32s, RuleError
from node.core.averaging.sum.masks import STEPS_MAX, Keystream


class Dither:
    """Quantizes one member's update. Not thread-safe."""

    def __init__(
        self, secret: Callable[[str], bytes], *, weight: int | Fraction, exponent: int, max_update: float
    ) -> None:
        """`secret` derives this update's key for a purpose. Values are clipped to `max_update`, and scaled by
        2^(21 - exponent).
        """
        self._dither = Keystream(secret("dither"))
        self._moments_dither = Keystream(secret("moments dither"))
        self.weight = weight
        self._step = math.ldexp(1.0, exponent - VALUE_BITS + 1)
        # With a weight below 1, rounding is the coarser grid. A narrower dither would lose small changes.
        self._width_min = float(1 / min(weight, 1))
        self._limit = min(max_update, STEPS_MAX * self._step)

    def quantize(self, base: Float32s, new: Float32s, start: int) -> Int32s:
        """Quantize `weight * (new - base)` for the block of the flat model that begins at index `start`.

        A contribution must not be a multiple of its weight, or of the weight times the float32 spacing of `new`.
        Otherwise, reducing a sum of two contributions modulo one of them would reveal the other's small values. So
        each value gets uniform dither, as wide as the coarser of the two grids. Unchanged values stay exactly zero.

        Raises `RuleError` if a value is not finite.
        """
        values = np.empty(new.size, np.int32)
        self._write(base, new, start, self._step, values)
        return values

    def steps(self, base: Float32s, new: Float32s, start: int, finer: float = 1.0) -> NDArray[np.float64]:
        """Like `quantize`, in steps that are `finer` times smaller."""
        steps = np.empty(new.size, np.float64)
        self._write(base, new, start, self._step / finer, steps)
        return steps

    def _write(self, base: Float32s, new: Float32s, start: int, step: float, out: Int32s | NDArray[np.float64]) -> None:
        noise = self._dither.read(2 * start, 2 * new.size).view("<i2")
        width_min = step * self._width_min
        scale = self.weight / step
        if not kernels.dither(base, new, noise, width_min=width_min, limit=self._limit, scale=scale, out=out):
            raise RuleError(NOT_FINITE)

    def moments(self, moments: Moments, new: Vector) -> Int32s:
        """Encode the weighted BatchNorm moments, which `max_update` does not limit. They must `fit`."""
        channels = moments.positions.size // 2
        words = self._moments_dither.read(0, 3 * 8 * channels).view("<i8").reshape(3, channels)
        return moments.encode_weighted(new, self.weight, words * 2.0**-64)
