"""Gives buffers the precision of parameters, although the flat vector holds them divided by `STATISTICS_SCALE`.

The change of such a value is quantized with ten more bits, and split into two limbs. The high one takes the value's own
position in the update, and the low one is appended. Both are summed like any other value, so the total is exact.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.ml.normalization import STATISTICS_SCALE, Span
from node.base.ml.vectors import Float32s
from node.core.averaging.sum.integers import Int32s

RADIX: Final = STATISTICS_SCALE


def positions_of(spans: Sequence[Span]) -> NDArray[np.intp]:
    """The indices in the flat vector, in the order of the low limbs."""
    return np.concatenate([np.zeros(0, np.intp), *(np.arange(span.start, span.stop) for span in spans)])


def split_steps(steps: NDArray[np.float64]) -> tuple[Int32s, Int32s]:
    """The high and low limbs of whole numbers of fine steps. A small change is entirely in the low one."""
    high = np.rint(steps / RADIX)
    return high.astype(np.int32), (steps - high * RADIX).astype(np.int32)


def add_low_limbs(model: Float32s, spans: Sequence[Span], sums: Int32s, weight: float, step: float) -> None:
    """Add the mean of the low limbs to a model that already has that of the high ones."""
    model[positions_of(spans)] += (sums.astype(np.float64) / (weight * RADIX / step)).astype(np.float32)
