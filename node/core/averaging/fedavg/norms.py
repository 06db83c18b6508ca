"""Measures the norm of an encoded update, so that a new limit also applies to updates that are already stored."""

import math
from fractions import Fraction

import numpy as np

from node.core.averaging.fedavg.application import apply_sums
from node.core.averaging.fedavg.buffers import Buffers
from node.core.averaging.fedavg.vectors import Float32s
from node.core.averaging.sum.integers import VALUE_BITS
from node.core.averaging.sum.layout import BLOCK_VALUES
from node.core.averaging.sum.reduction import Sums

TOLERANCE = 1e-3
"""Covers the rounding of BatchNorm moments, relative to the norm."""


def least_norm(base: Float32s, own: Sums, exponent: int, buffers: Buffers, weight: Fraction | None = None) -> float:
    """The L2 norm of the change in one update (see `Total.of_one`), less all that rounding and dither may have added.

    So it never exceeds a limit to which the update was clipped. `weight` is what the member has multiplied its
    change by, by default `own.weight`. Raises `RuleError`.
    """
    new = np.empty_like(base)
    apply_sums(base, own, exponent, new, buffers=buffers, weight=weight)
    # A clipped update that is not masked was truncated, which adds nothing.
    step = math.ldexp(1.0, exponent - VALUE_BITS + 1) if own.layout.aggregation.secure else 0.0
    if weight is not None and weight < 1:
        step /= float(weight)
    squares = 0.0
    for start in range(0, base.size, BLOCK_VALUES):
        at = slice(start, start + BLOCK_VALUES)
        error = 2.0**-22 * np.maximum(np.abs(base[at]), np.abs(new[at]), dtype=np.float64) + step
        change = np.abs(np.subtract(new[at], base[at], dtype=np.float64))
        squares += float(np.square(np.maximum(change - error, 0.0)).sum())
    return math.sqrt(squares) * (1 - TOLERANCE)
