"""Quantization for secure jobs: weights an update before it is masked, and dithers it so that the sum hides it."""

import math
from collections.abc import Callable
from fractions import Fraction
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.core.averaging.fedavg.moments import Moments
from node.core.averaging.fedavg.vectors import NOT_FINITE
from node.core.averaging.sum.integers import VALUE_BITS, Int32s, RuleError
from node.core.averaging.sum.masks import STEPS_MAX, Keystream
from node.ml.vectors import Float32s, Vector

_FLOAT32_EXPONENT_BITS: Final = 0x7F80_0000
_FLOAT32_EPSILON: Final = np.float32(2.0**-23)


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
        return self.steps(base, new, start).astype(np.int32)

    def steps(self, base: Float32s, new: Float32s, start: int, finer: float = 1.0) -> NDArray[np.float64]:
        """Like `quantize`, in steps that are `finer` times smaller."""
        step = self._step / finer
        with np.errstate(over="ignore", invalid="ignore"):
            change = new - base
        # NaN propagates to both the minimum and the maximum.
        peak = max(-float(change.min()), float(change.max()))
        if not math.isfinite(peak):
            raise RuleError(NOT_FINITE)
        width = _spacing(new)
        np.maximum(width, np.float32(step * self._width_min), out=width)
        width *= change != 0
        dither = self._dither.read(2 * start, 2 * new.size).view("<i2").astype(np.float32)
        dither += np.float32(0.5)
        dither *= np.float32(2.0**-16)
        dither *= width
        steps: NDArray[np.float64] = np.add(change, dither, dtype=np.float64)
        if peak + float(width.max()) > self._limit:
            np.clip(steps, -self._limit, self._limit, out=steps)
        steps *= self.weight / step
        return np.rint(steps, out=steps)

    def moments(self, moments: Moments, new: Vector) -> Int32s:
        """Encode the weighted BatchNorm moments, which `max_update` does not limit. They must `fit`."""
        channels = moments.positions.size // 2
        words = self._moments_dither.read(0, 3 * 8 * channels).view("<i8").reshape(3, channels)
        return moments.encode_weighted(new, self.weight, words * 2.0**-64)


def _spacing(values: Float32s) -> Float32s:
    """The distance to the next float32 of larger magnitude. `np.spacing` is ten times slower."""
    powers = (values.view(np.int32) & _FLOAT32_EXPONENT_BITS).view(np.float32)
    powers *= _FLOAT32_EPSILON
    return powers
