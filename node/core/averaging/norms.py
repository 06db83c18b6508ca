"""Measures the norm of an encoded update, so that a new limit also applies to updates that are already stored."""

import math

import numpy as np

from node.core.averaging.integers import VALUE_BITS, Float32s
from node.core.averaging.layout import BLOCK_VALUES, Layout
from node.core.averaging.leaves import CommittedUpdate
from node.core.averaging.masking import Unmasker
from node.core.averaging.reduction import apply_sums, reduce_range

TOLERANCE = 1e-3
"""Covers the rounding of BatchNorm moments, relative to the norm."""


def least_norm(
    layout: Layout, update: CommittedUpdate, base: Float32s, exponent: int, weight: int, unmasker: Unmasker | None
) -> float:
    """The L2 norm of the change that the update encodes, less all that rounding and dither may have added.

    So it never exceeds a limit to which the update was clipped. A masked update needs its owner's `weight`, and an
    `unmasker` with all of its owner's seeds. Raises `RuleError`.
    """
    leaves = [update.leaves(start, stop) for start, stop in layout.chunks(0, layout.count)]
    weights = [1 if unmasker is None else weight]
    new = np.empty_like(base)
    result = reduce_range(layout, 0, layout.count, [leaves], weights)
    apply_sums(layout, base, [result], exponent, weights, new, unmasker=unmasker)
    # A clipped update that is not masked was truncated, which adds nothing.
    step = 0.0 if unmasker is None else math.ldexp(1.0, exponent - VALUE_BITS + 1)
    squares = 0.0
    for start in range(0, base.size, BLOCK_VALUES):
        at = slice(start, start + BLOCK_VALUES)
        error = 2.0**-22 * np.maximum(np.abs(base[at]), np.abs(new[at]), dtype=np.float64) + step
        change = np.abs(np.subtract(new[at], base[at], dtype=np.float64))
        squares += float(np.square(np.maximum(change - error, 0.0)).sum())
    return math.sqrt(squares) * (1 - TOLERANCE)
