"""Turns a trained model into an update: quantizes, pads, masks and packs its change, one block at a time."""

import hashlib
import math
from dataclasses import dataclass

import numpy as np

from node.core.averaging.integers import (
    NOT_FINITE,
    VALUE_BITS,
    VALUE_MAX,
    VALUE_MIN,
    Float32s,
    Int32s,
    RuleError,
    allocate,
    pack8,
    pack24,
)
from node.core.averaging.layout import Block, Layout
from node.core.averaging.leaves import CommittedUpdate
from node.core.averaging.masking import Masker
from node.core.averaging.moments import MAGNITUDE_MAX, Moments
from node.core.averaging.robust_statistics import RobustStatistics
from node.ledger.contracts.training.types import EXPONENT_MAX, EXPONENT_MIN


@dataclass(frozen=True, slots=True)
class Encoded:
    """A quantized update."""

    update: CommittedUpdate
    peak_exponent: int
    """The smallest p with every |value| < 2^p before clipping, within the contract's bounds."""
    clipped: int
    """The number of values outside [-2^e, 2^e), or beyond the job's `max_update`."""


def encode_update(
    layout: Layout,
    base: Float32s,
    new: Float32s,
    exponent: int,
    seed: bytes,
    *,
    toward_zero: bool = False,
    masker: Masker | None = None,
) -> Encoded:
    """Quantize `new - base` to multiples of 2^(exponent - 21), rounding half to even, and commit to the result.

    `seed` is 32 secret bytes for the salts and the padding, used for this update only. `toward_zero` truncates instead
    of rounding, so that the norm cannot grow: with a coarse scale, rounding could double it. The statistics of pooled
    layers are appended as moments, and their own positions are zero. Secure jobs need a `masker`.

    Raises `RuleError` if the vectors differ in length or a value is not finite.
    """
    assert layout.aggregation.secure == (masker is not None), "only secure jobs are masked, and they always are"
    if base.shape != new.shape or base.shape != (layout.model_length,):
        raise RuleError(f"size mismatch: the update has {new.size} values, the model has {layout.model_length}")
    quantizer = _Quantizer(layout, base, new, exponent, toward_zero, masker)
    packed = allocate(layout.update_bytes(0, layout.count))
    for block in layout.blocks(0, layout.count):
        values = quantizer.values(block.start * layout.width, block.stop * layout.width)
        if values.size < (block.stop - block.start) * layout.leaf:
            values = _padded(layout, block, values, seed)
        out = packed[layout.update_bytes(0, block.start) : layout.update_bytes(0, block.stop)]
        if masker is not None:
            masker.mask(values, block.start * layout.leaf)
            np.frombuffer(out, "<i4")[:] = values
        elif block.is_narrow:
            pack8(values, layout.leaf, VALUE_BITS, out, toward_zero=toward_zero)
        else:
            pack24(values, out)
    return Encoded(CommittedUpdate(layout, packed, seed), _peak_exponent(quantizer.peak), quantizer.clipped)


class _Quantizer:
    """Computes parts of an update, and tracks its peak and how many values were clipped."""

    def __init__(
        self,
        layout: Layout,
        base: Float32s,
        new: Float32s,
        exponent: int,
        toward_zero: bool,
        masker: Masker | None,
    ) -> None:
        self.peak, self.clipped = 0.0, 0
        self._base, self._new, self._masker = base, new, masker
        self._round = np.trunc if toward_zero else np.rint
        # Multiplying by a power of two is exact here, and much faster than ldexp.
        self._scale = math.ldexp(1.0, VALUE_BITS - 1 - exponent)
        # float32 is twice as fast. Its error is far below an 8-bit step, but could make a limited norm grow.
        self._float = np.float32 if layout.aggregation.bits == 8 and not toward_zero else np.float64
        self._low, self._high = VALUE_MIN, VALUE_MAX
        if billionths := layout.aggregation.max_update_billionths:
            self._high = min(VALUE_MAX, math.floor(billionths / 1e9 * self._scale))
            self._low = -self._high
        moments = Moments(layout.pooled)
        self._positions = moments.positions
        self._moments = self._encode_moments(layout, moments) if layout.pooled else np.zeros(0, np.int32)

    def values(self, start: int, stop: int) -> Int32s:
        """The update's values [start, stop), as far as it has them."""
        size = self._base.size
        if stop <= size:
            return self._changes(start, stop)
        moments = self._moments[max(0, start - size) : stop - size]
        return np.concatenate([self._changes(start, size), moments]) if start < size else moments.copy()

    def _changes(self, start: int, stop: int) -> Int32s:
        base, new = self._base[start:stop], self._new[start:stop]
        low, high = self._positions.searchsorted((start, stop))
        statistics = self._positions[low:high] - start
        if self._masker is not None:
            if statistics.size:
                # Statistics are exempt from `max_update`, so they must not count as clipped.
                new = new.copy()
                new[statistics] = base[statistics]
            values = self._masker.quantize(base, new, start)
            values[statistics] = 0
            return values
        with np.errstate(over="ignore", invalid="ignore"):
            steps = np.subtract(new, base, dtype=self._float)
        steps[statistics] = 0.0
        # NaN propagates to both the minimum and the maximum.
        lowest, highest = float(steps.min()), float(steps.max())
        if not math.isfinite(highest - lowest):
            raise RuleError(NOT_FINITE)
        self.peak = max(self.peak, -lowest, highest)
        with np.errstate(over="ignore"):
            steps *= self._scale
        self._round(steps, out=steps)
        if lowest * self._scale < self._low or highest * self._scale > self._high:
            self.clipped += int(np.count_nonzero((steps < self._low) | (steps > self._high)))
            np.clip(steps, self._low, self._high, out=steps)
        return steps.astype(np.int32)

    def _encode_moments(self, layout: Layout, moments: Moments) -> Int32s:
        if not moments.fit(self._new):
            raise RuleError(
                f"a BatchNorm mean or standard deviation exceeds {MAGNITUDE_MAX:.1e}: "
                "scale the inputs or lower the learning rate"
            )
        if layout.aggregation.is_robust:
            return RobustStatistics(layout.pooled).encode(self._base, self._new)
        return moments.encode(self._new) if self._masker is None else self._masker.moments(moments, self._new)


def _padded(layout: Layout, block: Block, values: Int32s, seed: bytes) -> Int32s:
    """Lay `values` out in the block's leaves, and fill the unused slots with secret random 22-bit values.

    A sum's root is on the ledger before the contributors are final. If one is then dropped, the next sum differs only
    by its update. Without padding, that difference could be brute-forced in a leaf of one or two values.
    """
    leaves = np.empty((block.stop - block.start, layout.leaf), np.int32)
    for row, slots in enumerate(leaves):
        used = values[row * layout.width : (row + 1) * layout.width]
        if used.size < layout.leaf:
            stream = hashlib.shake_256(b"lepton/filling" + seed + (block.start + row).to_bytes(8, "big"))
            slots[:] = np.frombuffer(stream.digest(4 * layout.leaf), dtype="<i4") >> 32 - VALUE_BITS
        slots[: used.size] = used
    return leaves.reshape(-1)


def _peak_exponent(peak: float) -> int:
    if peak == 0.0:
        return EXPONENT_MIN
    # frexp gives 0.5 <= m < 1 with peak = m 2^p, so peak < 2^p and not below 2^(p - 1).
    return min(max(math.frexp(peak)[1], EXPONENT_MIN), EXPONENT_MAX)
