"""Quantizes the change of a trained model to fixed point, one block at a time."""

import math
from collections.abc import Sequence
from fractions import Fraction
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.ml import kernels
from node.base.ml.normalization import NormLayer, Span
from node.base.ml.vectors import Float32s, Vector
from node.core.averaging.fedavg.dither import Dither
from node.core.averaging.fedavg.low_bits import RADIX, positions_of, split_steps
from node.core.averaging.fedavg.moments import MAGNITUDE_MAX, Moments
from node.core.averaging.fedavg.progress import encode_progress
from node.core.averaging.fedavg.robust_statistics import RobustStatistics
from node.core.averaging.fedavg.vectors import NOT_FINITE
from node.core.averaging.sum.integers import VALUE_BITS, VALUE_MAX, VALUE_MIN, Int32s, RuleError
from node.core.averaging.sum.layout import Layout
from node.core.averaging.sum.packing import Contribution
from node.ledger.contracts.training.types import EXPONENT_MAX, EXPONENT_MIN

_HEADROOM_EXPONENT_MAX: Final = 1
"""Headroom never widens the range beyond the first round's ±4."""


class Quantizer(Contribution):
    """`new - base` in multiples of 2^(exponent - 21), rounded half to even."""

    def __init__(
        self,
        layout: Layout,
        base: Float32s,
        new: Vector,
        exponent: int,
        *,
        pooled: Sequence[NormLayer] = (),
        progress: Sequence[float] = (),
        fine: Sequence[Span] = (),
        toward_zero: bool = False,
        dither: Dither | None = None,
        headroom_bits: int = 0,
        fraction: int | Fraction = 1,
    ) -> None:
        """The statistics of `pooled` layers are appended as moments, and their own positions are zero. Their
        `progress` follows, if the job has it, and then the low limbs of the `fine` buffers.

        `toward_zero` truncates instead of rounding, so that the norm cannot grow: with a coarse scale, rounding could
        double it. Secure jobs need a `dither`. Raises `RuleError` if the vectors differ in length.

        `headroom_bits` overstates a small peak, so that the next round's range fits an update that much larger.

        Reducers multiply by whole weights. `fraction`, at most 1, is the rest of a member's weight, and scales the
        values after they are clipped. A `dither` applies the whole weight instead.
        """
        assert layout.aggregation.secure == (dither is not None), "only secure jobs are dithered, and they always are"
        moments = Moments(pooled)
        self._fine = positions_of(fine)
        encoded_progress = encode_progress(progress, fraction if dither is None else dither.weight)
        size = layout.length - moments.length - encoded_progress.size - self._fine.size
        if new.size != size or base.shape != (size,):
            raise RuleError(f"size mismatch: the update has {new.size} values, the model has {size}")
        self.length, self.toward_zero = layout.length, toward_zero
        self.is_weighted = dither is not None
        self._peak, self._headroom_bits = 0.0, headroom_bits
        self._base, self._new, self._dither = base, new, dither
        self._round = np.trunc if toward_zero else np.rint
        # Multiplying by a power of two is exact here, and much faster than ldexp.
        self._scale = math.ldexp(1.0, VALUE_BITS - 1 - exponent)
        # float32 is twice as fast. Its error is far below an 8-bit step, but could make a limited norm grow.
        self._in_float32 = layout.aggregation.bits == 8 and not toward_zero
        self._low, self._high = VALUE_MIN, VALUE_MAX
        if billionths := layout.aggregation.max_update_billionths:
            self._high = min(VALUE_MAX, math.floor(billionths / 1e9 * self._scale))
            self._low = -self._high
        self._fraction = fraction
        self._scale *= float(fraction)
        self._low = math.ceil(self._low * fraction)
        self._high = math.floor(self._high * fraction)
        self._positions = moments.positions
        encoded = self._encode_moments(layout, pooled, moments) if pooled else np.zeros(0, np.int32)
        self._high_limbs, low_limbs = split_steps(np.concatenate([np.zeros(0), *map(self._fine_steps, fine)]))
        self._appended = np.concatenate([encoded, encoded_progress, low_limbs])

    @property
    def peak_exponent(self) -> int:
        if self._peak == 0.0:
            return EXPONENT_MIN
        # frexp gives 0.5 <= m < 1 with peak = m 2^p, so peak < 2^p and not below 2^(p - 1).
        exponent = math.frexp(self._peak)[1]
        exponent = max(exponent, min(exponent + self._headroom_bits, _HEADROOM_EXPONENT_MAX))
        return min(max(exponent, EXPONENT_MIN), EXPONENT_MAX)

    def values(self, start: int, stop: int) -> Int32s:
        size = self._base.size
        appended = self._appended[max(0, start - size) : max(0, stop - size)]
        if start >= size:
            return appended.copy()
        values = self._changes(start, min(stop, size))
        low, high = self._fine.searchsorted((start, stop))
        values[self._fine[low:high] - start] = self._high_limbs[low:high]
        return np.concatenate([values, appended]) if appended.size else values

    def _fine_steps(self, span: Span) -> NDArray[np.float64]:
        base, new = self._base[span.start : span.stop], self._new[span.start : span.stop]
        if self._dither is not None:
            return self._dither.steps(base, new, span.start, RADIX)
        if not np.isfinite(new).all():
            raise RuleError(NOT_FINITE)
        steps: NDArray[np.float64] = self._round(np.subtract(new, base, dtype=np.float64) * self._scale * RADIX)
        return np.clip(steps, self._low * RADIX, self._high * RADIX)

    def _changes(self, start: int, stop: int) -> Int32s:
        base, new = self._base[start:stop], self._new[start:stop]
        low, high = self._positions.searchsorted((start, stop))
        statistics = self._positions[low:high] - start
        if statistics.size:
            # Statistics are exempt from `max_update`, so they must not count as clipped.
            new = new.copy()
            new[statistics] = base[statistics]
        if self._dither is not None:
            return self._dither.quantize(base, new, start)
        quantized = kernels.quantize(
            base, new, self._scale, self._low, self._high, toward_zero=self.toward_zero, in_float32=self._in_float32
        )
        if quantized is None:
            raise RuleError(NOT_FINITE)
        self._peak = max(self._peak, quantized.peak)
        self.clipped += quantized.clipped
        return quantized.values

    def _encode_moments(self, layout: Layout, pooled: Sequence[NormLayer], moments: Moments) -> Int32s:
        if not moments.fit(self._new):
            raise RuleError(
                f"a BatchNorm mean or standard deviation exceeds {MAGNITUDE_MAX:.1e}: "
                "scale the inputs or lower the learning rate"
            )
        if layout.aggregation.is_robust:
            return RobustStatistics(pooled).encode(self._base, self._new)
        if self._dither is not None:
            return self._dither.moments(moments, self._new)
        return moments.encode(self._new, self._fraction)
