"""A logarithm that gives the same bits on every CPU, for values that enter a query's state."""

import math
from typing import Final

_LN_2: Final = 0.6931471805599453
_TERMS: Final = 18


def log(value: float) -> float:
    """The natural logarithm of a positive number (Abramowitz and Stegun 4.1.27)."""
    fraction, exponent = math.frexp(value)
    z = (2 * fraction - 1) / (2 * fraction + 1)
    series = 0.0
    for term in reversed(range(_TERMS)):
        series = series * z * z + 1 / (2 * term + 1)
    return 2 * z * series + (exponent - 1) * _LN_2
