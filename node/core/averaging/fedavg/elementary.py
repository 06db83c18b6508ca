"""The logarithm and the exponential, from operations that IEEE 754 defines exactly: NumPy's differ between CPUs."""

from typing import Final

import numpy as np
from numpy.typing import NDArray

_LN_2: Final = 0.6931471805599453
_TERMS: Final = 18
_EXPONENT_MAX: Final = 600.0


def log(values: NDArray[np.float64]) -> NDArray[np.float64]:
    """ln x = 2 (z + z^3/3 + z^5/5 + ...) with z = (x - 1) / (x + 1) (Abramowitz and Stegun 4.1.27)."""
    fractions, exponents = np.frexp(values)
    z = (2 * fractions - 1) / (2 * fractions + 1)
    series = np.zeros_like(z)
    for term in reversed(range(_TERMS)):
        series = series * z * z + 1 / (2 * term + 1)
    logarithms: NDArray[np.float64] = 2 * z * series + (exponents - 1) * _LN_2
    return logarithms


def exp(values: NDArray[np.float64]) -> NDArray[np.float64]:
    """e^x = 2^k e^r with |r| <= ln(2) / 2, by Taylor's series. It saturates, so it is positive and finite."""
    values = np.clip(values, -_EXPONENT_MAX, _EXPONENT_MAX)
    powers = np.rint(values / _LN_2)
    remainders = values - powers * _LN_2
    series = np.ones_like(values)
    for term in range(_TERMS, 0, -1):
        series = 1 + series * remainders / term
    return np.ldexp(series, powers.astype(np.int32))
