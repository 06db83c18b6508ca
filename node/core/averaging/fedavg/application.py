"""Applies a round's sum to the model, with elementwise IEEE 754 arithmetic that is the same on every machine."""

import math
from collections.abc import Callable, Iterator
from fractions import Fraction

import numpy as np
from numpy.typing import NDArray

from node.core.averaging.fedavg.buffers import NO_BUFFERS, Buffers
from node.core.averaging.fedavg.low_bits import add_low_limbs
from node.core.averaging.fedavg.moments import Moments, added_values
from node.core.averaging.fedavg.progress import Progress
from node.core.averaging.fedavg.robust_statistics import RobustStatistics
from node.core.averaging.fedavg.vectors import Float32s
from node.core.averaging.sum.integers import VALUE_BITS, RuleError
from node.core.averaging.sum.reduction import Sums

ServerStep = Callable[[slice, NDArray[np.float64]], NDArray[np.float64]]
"""Turns the average change of the block at this position into the model's step."""


def apply_sums(
    base: Float32s,
    total: Sums,
    exponent: int,
    out: Float32s,
    *,
    buffers: Buffers = NO_BUFFERS,
    has_previous: bool = False,
    optimizer: ServerStep | None = None,
    weight: Fraction | None = None,
) -> None:
    """Write the new model to `out`: base + float32(float64(sum) * 2^(exponent - 21) / weight).

    `weight` is the sum of the contributors' effective weights, by default `total.weight`.

    With `has_previous`, `out` initially holds the previous round's base, and FedAvgM (Hsu et al., 2019) adds
    momentum * (base - previous) to all values except buffers. An `optimizer` replaces their change instead. Raises
    `RuleError` if the sizes do not match or the result is not finite.
    """
    parts = apply_in_parts(
        base, total, exponent, out, buffers, has_previous=has_previous, optimizer=optimizer, weight=weight
    )
    for _ in parts:
        pass


def apply_in_parts(
    base: Float32s,
    total: Sums,
    exponent: int,
    out: Float32s,
    buffers: Buffers,
    *,
    has_previous: bool,
    optimizer: ServerStep | None = None,
    weight: Fraction | None = None,
) -> Iterator[Float32s]:
    """Like `apply_sums`, but yields consecutive parts of `out` as they become final."""
    aggregation = total.layout.aggregation
    divisor = total.weight if weight is None else weight
    if not base.size == out.size == total.layout.length - buffers.added:
        raise RuleError(f"size mismatch: the sums do not cover the model's {base.size} values")
    step = math.ldexp(1.0, exponent - VALUE_BITS + 1)
    if has_previous:
        for span in buffers.spans:
            out[span.start : span.stop] = base[span.start : span.stop]
    appended, final = [np.zeros(0, np.int32)], 0
    # These buffers depend on the last values of the sum.
    deferred = [span.start for span in buffers.fine] + [min(layer.mean, layer.variance) for layer in buffers.pooled]
    first_deferred = min(deferred, default=base.size)
    is_buffer = _mask(buffers, 0 if optimizer is None else base.size)
    for start, sums in total.blocks():
        at = slice(start, start + sums.size)
        size = base[at].size
        if size < sums.size:
            appended.append(sums[size:].copy())
        # The step is a power of two, so one division rounds exactly like the formula.
        mean = sums[:size].astype(np.float64)
        mean /= float(divisor) / step
        if optimizer is not None:
            mean = np.where(is_buffer[at], mean, optimizer(at, np.where(is_buffer[at], 0.0, mean)))
        change = mean.astype(np.float32)
        if has_previous:
            change += (base[at] - out[at]) * np.float32(aggregation.momentum_millionths / 1e6)
        if not np.isfinite(np.add(base[at], change, out=out[at])).all():
            raise RuleError("the new model has values that are not finite")
        if (stop := min(start + size, first_deferred)) > final:
            yield out[final:stop]
            final = stop
    moments, rest = np.split(np.concatenate(appended), [added_values(buffers.pooled)])
    progress, low_limbs = np.split(rest, [buffers.progress_values])
    add_low_limbs(out, buffers.fine, low_limbs, float(divisor), step)
    if buffers.pooled and aggregation.is_robust:
        RobustStatistics(buffers.pooled).pool(moments, total.weight, base, out)
    elif buffers.pooled:
        Moments(buffers.pooled).pool(moments, divisor, out)
    if progress.size:
        Progress(buffers.pooled).advance(progress, divisor, base, out)
    yield out[final:]


def _mask(buffers: Buffers, size: int) -> NDArray[np.bool_]:
    is_buffer = np.zeros(size, np.bool_)
    for span in buffers.spans:
        is_buffer[span.start : span.stop] = True
    return is_buffer
