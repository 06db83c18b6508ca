"""Special functions that give the same bits on every CPU, for values that enter a query's state."""

import math
from typing import Final

from node.analytics.spec.logarithm import log

_LN_2: Final = 0.6931471805599453
_EXP_TERMS: Final = 18


def exp(value: float) -> float:
    """The exponential function, by Taylor's series around the nearest power of two."""
    power = round(value / _LN_2)
    rest = value - power * _LN_2
    series = 1.0
    for term in range(_EXP_TERMS, 0, -1):
        series = 1 + series * rest / term
    return math.ldexp(series, power)


def sinh(value: float) -> float:
    """The hyperbolic sine."""
    return (exp(value) - exp(-value)) / 2


def log_gamma(value: float) -> float:
    """The logarithm of the gamma function of a positive number (Abramowitz and Stegun 6.1.41)."""
    product = 1.0
    while value < 20:
        product *= value
        value += 1
    square = 1 / (value * value)
    series = (1 / 12 - square * (1 / 360 - square * (1 / 1260 - square / 1680))) / value
    return (value - 0.5) * log(value) - value + log(2 * math.pi) / 2 + series - log(product)


def normal_quantile(probability: float) -> float:
    """R's `qnorm`, by bisection. Its error in the probability is below 1e-14."""
    low, high = -8.0, 8.0
    for _ in range(56):
        middle = (low + high) / 2
        if _normal_distribution(middle) < probability:
            low = middle
        else:
            high = middle
    return (low + high) / 2


def _normal_distribution(value: float) -> float:
    """Abramowitz and Stegun 26.2.11."""
    terms = [value]
    for odd in range(3, 300, 2):
        terms.append(terms[-1] * value * value / odd)
    return 0.5 + math.fsum(terms) * exp(-value * value / 2) / math.sqrt(2 * math.pi)
