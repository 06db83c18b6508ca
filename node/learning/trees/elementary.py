"""The exponential and the logarithm, with the same bits on every CPU, and an error below 1e-9.

NumPy's and the C library's versions depend on the instruction set. These use only correctly rounded operations.
"""

import math
from typing import Final

import numpy as np

from node.learning.trees.words import Floats

_LN_2: Final = 0.6931471805599453
_EXP_SERIES: Final = tuple(1 / math.factorial(power) for power in reversed(range(9)))
_ATANH_SERIES: Final = tuple(2 / power for power in reversed(range(1, 12, 2)))
_ARGUMENT_MIN: Final = -200.0


def exp(values: Floats) -> Floats:
    """Return e^x for x <= 0. An argument below -200 counts as -200."""
    rest = np.maximum(values, _ARGUMENT_MIN)
    doublings = np.rint(rest * (1 / _LN_2))
    rest -= doublings * _LN_2
    return np.ldexp(_polynomial(_EXP_SERIES, rest), doublings.astype(np.int32))


def log(values: Floats) -> Floats:
    """Return the natural logarithm of positive values, from log(m) = 2 atanh((m - 1) / (m + 1))."""
    doublings = np.frexp(values * math.sqrt(0.5))[1]
    mantissas = np.ldexp(values, -doublings)
    ratios = (mantissas - 1) / (mantissas + 1)
    return np.asarray(_polynomial(_ATANH_SERIES, ratios * ratios) * ratios + doublings * _LN_2)


def _polynomial(coefficients: tuple[float, ...], values: Floats) -> Floats:
    result = values * coefficients[0]
    for coefficient in coefficients[1:-1]:
        result += coefficient
        result *= values
    result += coefficients[-1]
    return result
