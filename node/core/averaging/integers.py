"""Fixed-point quantization and FedAvg aggregation on flat parameter vectors.

Updates are quantized to 22-bit integers, so their weighted sum is exact in any order. Quantization and aggregation are
elementwise, so the results do not depend on the CPU's SIMD support. Quantized vectors are int32, laid out in Merkle
leaves; `leaves.fill_up` pads the unused slots.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from node.base.normalization import NormLayer
from node.core.averaging.moments import MAGNITUDE_MAX, Moments
from node.ledger.contracts.training.types import EXPONENT_MAX, EXPONENT_MIN, LEAF_VALUES
from node.ledger.contracts.training.weights import WEIGHT_SUM_MAX

VALUE_BITS = 22
VALUE_MIN = -(1 << VALUE_BITS - 1)
VALUE_MAX = (1 << VALUE_BITS - 1) - 1
BLOCK_VALUES = 1 << 15
"""Values processed at a time. Their float64 copies fit in the CPU cache, which halves the run time."""

Int32s = NDArray[np.int32]
Float32s = NDArray[np.float32]


class RuleError(ValueError):
    """A vector has the wrong size, or values that cannot be quantized or aggregated."""


@dataclass(frozen=True, slots=True)
class Encoded:
    """A quantized update."""

    values: Int32s
    """The quantized values, laid out in leaves."""
    peak_exponent: int
    """The smallest p with every |value| < 2^p before clipping, within the contract's bounds."""
    clipped: int
    """The number of values outside [-2^e, 2^e)."""


def flat(parameters: bytes) -> Float32s:
    """View little-endian float32 bytes as a vector. Raises `RuleError` if they are truncated."""
    if len(parameters) % 4:
        raise RuleError(f"invalid float32 vector: its size in bytes, {len(parameters)}, is not a multiple of 4")
    return np.frombuffer(parameters, dtype="<f4")


def encode_update(
    base: Float32s,
    new: Float32s,
    exponent: int,
    width: int = LEAF_VALUES,
    leaf: int = LEAF_VALUES,
    *,
    toward_zero: bool = False,
    pooled: Sequence[NormLayer] = (),
) -> Encoded:
    """Quantize `new - base` to multiples of 2^(exponent - 21), rounding half to even and clipping to 22 bits.

    Each leaf has `leaf` slots, of which `width` are used. `toward_zero` truncates instead of rounding, so that the norm
    cannot grow: with a coarse scale, rounding could double it. The statistics of `pooled` layers are appended as
    moments, and their own positions are zero.

    Raises `RuleError` if the vectors differ in length or a value is not finite.
    """
    if base.shape != new.shape or base.ndim != 1:
        raise RuleError(f"size mismatch: the update has {new.size} values, the model has {base.size}")
    moments = Moments(pooled)
    length = base.size + moments.length
    values = np.zeros(-(-length // width) * width, dtype=np.int32)
    if pooled:
        if not moments.fit(new):
            raise RuleError(
                f"a BatchNorm mean or standard deviation exceeds {MAGNITUDE_MAX:.1e}: "
                "scale the inputs or lower the learning rate"
            )
        values[base.size : length] = moments.encode(new)
    # Multiplying by a power of two is exact here, and much faster than ldexp.
    scale = math.ldexp(1.0, VALUE_BITS - 1 - exponent)
    peak, clipped = 0.0, 0
    for start in range(0, base.size, BLOCK_VALUES):
        block = slice(start, min(start + BLOCK_VALUES, base.size))
        steps = np.subtract(new[block], base[block], dtype=np.float64)
        if pooled:
            low, high = np.searchsorted(moments.positions, (block.start, block.stop))
            steps[moments.positions[low:high] - start] = 0.0
        # NaN propagates to both the minimum and the maximum.
        lowest, highest = float(steps.min()), float(steps.max())
        if not math.isfinite(highest - lowest):
            raise RuleError("training produced values that are not finite: lower the learning rate or check the data")
        peak = max(peak, -lowest, highest)
        steps *= scale
        (np.trunc if toward_zero else np.rint)(steps, out=steps)
        if lowest * scale < VALUE_MIN or highest * scale > VALUE_MAX:
            clipped += int(np.count_nonzero((steps < VALUE_MIN) | (steps > VALUE_MAX)))
            np.clip(steps, VALUE_MIN, VALUE_MAX, out=steps)
        values[block] = steps
    if width < leaf:
        values = np.pad(values.reshape(-1, width), ((0, 0), (0, leaf - width))).reshape(-1)
    return Encoded(values, _peak_exponent(peak), clipped)


def limit_norm(base: Float32s, new: Float32s, norm_max: float) -> tuple[Float32s, float]:
    """Clip the update's L2 norm to `norm_max`. Returns the new parameters and the norm before clipping.

    Raises `RuleError` if the vectors differ in length. A non-finite norm is left for `encode_update` to reject.
    """
    if base.shape != new.shape or base.ndim != 1:
        raise RuleError(f"size mismatch: the update has {new.size} values, the model has {base.size}")
    change = new.astype(np.float64) - base.astype(np.float64)
    norm = float(np.sqrt(np.square(change).sum()))
    if not norm > norm_max or not math.isfinite(norm):
        return new, norm
    return (base.astype(np.float64) + change * (norm_max / norm)).astype(np.float32), norm


def _peak_exponent(peak: float) -> int:
    if peak == 0.0:
        return EXPONENT_MIN
    # frexp gives 0.5 <= m < 1 with peak = m 2^p, so peak < 2^p and not below 2^(p - 1).
    return min(max(int(np.frexp(peak)[1]), EXPONENT_MIN), EXPONENT_MAX)


def combine(inputs: Sequence[Int32s], weights: Sequence[int]) -> Int32s:
    """Compute the weighted sum exactly: with |value| <= 2^21 and a total weight below 2^9, int32 cannot overflow.

    Raises `RuleError` if the inputs violate these bounds.
    """
    if len(inputs) != len(weights) or not inputs:
        raise RuleError(f"expected one weight per input and at least one input, got {len(weights)} for {len(inputs)}")
    if min(weights) < 1 or sum(weights) > WEIGHT_SUM_MAX:
        raise RuleError(f"weights must be at least 1 and sum to at most {WEIGHT_SUM_MAX}, got {list(weights)}")
    total = np.zeros_like(inputs[0])
    for values, weight in zip(inputs, weights, strict=True):
        if values.shape != total.shape or values.dtype != np.int32:
            raise RuleError("inputs must be int32 vectors of the same length")
        for start in range(0, values.size, BLOCK_VALUES):
            block = values[start : start + BLOCK_VALUES]
            if block.min() < VALUE_MIN or block.max() > VALUE_MAX:
                raise RuleError(f"invalid update: a quantized value needs more than {VALUE_BITS} bits")
            total[start : start + BLOCK_VALUES] += block * np.int32(weight)
    return total


def apply_sum(
    base: Float32s,
    total: Int32s,
    exponent: int,
    weight: int,
    width: int = LEAF_VALUES,
    leaf: int = LEAF_VALUES,
    *,
    pooled: Sequence[NormLayer] = (),
) -> Float32s:
    """Dequantize and apply the weighted mean: base + float32(float64(total) * 2^(exponent - 21) / weight).

    `total` is laid out in leaves of `leaf` slots, of which `width` are used. The statistics of `pooled` layers are
    computed from the moments at its end. Raises `RuleError` if the sizes do not match or the result is not finite.
    """
    moments = Moments(pooled)
    length = base.size + moments.length
    if total.size != -(-length // width) * leaf:
        raise RuleError(f"size mismatch: the sum has {total.size} values, the model has {base.size}")
    if width < leaf:
        total = total.reshape(-1, leaf)[:, :width].reshape(-1)
    step = math.ldexp(1.0, exponent - VALUE_BITS + 1)
    new = np.empty(base.size, dtype=np.float32)
    for start in range(0, base.size, BLOCK_VALUES):
        block = slice(start, min(start + BLOCK_VALUES, base.size))
        mean = total[block] * step
        mean /= float(weight)
        np.add(base[block], mean.astype(np.float32), out=new[block])
    if pooled:
        moments.pool(total[base.size : length], weight, new)
    if not np.isfinite(new).all():
        raise RuleError("the new model has values that are not finite")
    return new


def pack24(values: Int32s) -> bytes:
    """Pack each value into three little-endian bytes."""
    # Copying two whole columns is faster than copying three bytes of each value.
    source = np.ascontiguousarray(values, dtype="<i4")
    packed = np.empty(source.size, dtype=[("low", "<u2"), ("high", "u1")])
    packed["low"], packed["high"] = source.view("<u2")[::2], source.view("u1")[2::4]
    return packed.tobytes()


def unpack24(packed: bytes) -> Int32s:
    """Invert `pack24`. Raises `RuleError` if the data is truncated or a value exceeds 22 bits."""
    if len(packed) % 3:
        raise RuleError(f"invalid 24-bit vector: its size in bytes, {len(packed)}, is not a multiple of 3")
    # Read int32s at a stride of 3. Each value is in the top three bytes, so the right shift sign-extends it.
    values = np.ndarray(len(packed) // 3, dtype="<i4", buffer=b"\0" + packed, strides=(3,)).astype(np.int32)
    values >>= 8
    if values.size and (values.min() < VALUE_MIN or values.max() > VALUE_MAX):
        raise RuleError(f"invalid update: a quantized value needs more than {VALUE_BITS} bits")
    return values
