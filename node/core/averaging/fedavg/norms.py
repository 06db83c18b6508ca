"""Measures the norm of an encoded update, so that a new limit also applies to updates that are already stored."""

import math
from fractions import Fraction

import numpy as np

from node.base.ml.vectors import Float32s
from node.core.averaging.fedavg.application import Application
from node.core.averaging.fedavg.buffers import Buffers
from node.core.averaging.sum.integers import VALUE_BITS
from node.core.averaging.sum.reduction import Sums

TOLERANCE = 1e-3
"""Covers the rounding of BatchNorm moments, relative to the norm."""


def least_norm(base: Float32s, own: Sums, exponent: int, buffers: Buffers, weight: Fraction | None = None) -> float:
    """The L2 norm of the change in one update (see `Total.of_one`), less all that rounding and dither may have added.

    So it never exceeds a limit to which the update was clipped. `weight` is what the member has multiplied its
    change by, by default `own.weight`. Raises `RuleError`.
    """
    # Only the blocks with buffers are written to it, so the system allocates few of its pages.
    new = np.empty_like(base)
    application = Application(base, own, exponent, new, buffers=buffers, weight=weight)
    # A clipped update that is not masked was truncated, which adds nothing.
    step = math.ldexp(1.0, exponent - VALUE_BITS + 1) if own.layout.aggregation.secure else 0.0
    if weight is not None and weight < 1:
        step /= float(weight)
    squares = 0.0
    deferred = []
    for start, sums in own.blocks():
        at = slice(start, start + sums.size)
        if application.is_final(at.start, at.stop):
            block = np.empty(sums.size, np.float32)
            application.compute(start, sums, block)
            squares += _squared_norm(base[at], block, step)
        else:
            application.add(start, sums)
            deferred.append(at)
    application.finish()
    squares += sum(_squared_norm(base[at], new[at], step) for at in deferred)
    return math.sqrt(squares) * (1 - TOLERANCE)


def _squared_norm(base: Float32s, new: Float32s, step: float) -> float:
    error = 2.0**-22 * np.maximum(np.abs(base), np.abs(new), dtype=np.float64) + step
    change = np.abs(np.subtract(new, base, dtype=np.float64))
    return float(np.square(np.maximum(change - error, 0.0)).sum())
