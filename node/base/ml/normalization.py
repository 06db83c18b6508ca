"""How the running statistics of normalization layers, such as BatchNorm, are stored in a model's flat vector.

A mean is stored divided by `STATISTICS_SCALE`, and a variance as its natural logarithm divided by the same. Statistics
move far more than weights, and would otherwise dominate an update's norm.
"""

from dataclasses import dataclass
from typing import Final

STATISTICS_SCALE: Final = 1024.0
BUFFER_SUFFIX: Final = " / 1024"
"""Follows the name of a mean, or of any other floating-point buffer, in a model file."""
VARIANCE_SUFFIX: Final = ", logarithm / 1024"


@dataclass(frozen=True, slots=True)
class NormLayer:
    """The offsets of one layer's running mean and variance in the flat vector."""

    mean: int
    variance: int
    channels: int


@dataclass(frozen=True, slots=True)
class Span:
    """The positions [start, stop) of the flat vector."""

    start: int
    stop: int
