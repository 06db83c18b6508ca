"""Privacy accounting with Gaussian differential privacy (Dong, Roth and Su 2022).

A job's *cost* is its μ² in millionths. Costs add up exactly, even if later jobs depend on earlier results (Smith and
Thakurta 2022). The conversions use decimal arithmetic, so every machine computes the same integers.
"""

import math
from bisect import bisect_left
from decimal import Context, Decimal, localcontext
from functools import lru_cache
from typing import Final

DEFAULT_DELTA: Final = 1e-5
MILLIONTHS: Final = 1_000_000

_CONTEXT: Final = Context(prec=40)
_ROOT_TWO_PI: Final = Decimal("2.506628274631000502415765284811045253007")
_SERIES_MAX: Final = 6
"""Below this, the Mills ratio is computed from a power series; above it, from a continued fraction."""
_TERMS: Final = 100
"""Enough for 20 digits in both."""
_SEARCH_MAX: Final = 2**62


@lru_cache(maxsize=256)
def cost_of(epsilon: float, delta: float = DEFAULT_DELTA) -> int:
    """Return the largest cost that satisfies (ε, δ)-DP. It is 0 if ε is too small to express (about 0.002).

    Raises `ValueError` unless 0 ≤ ε < ∞ and 0 < δ < 1.
    """
    _require_delta(delta)
    if not 0 <= epsilon < math.inf:
        raise ValueError(f"epsilon must be a finite number of at least 0, got {epsilon}")
    # The item at index i is the cost i + 1, so the index of the first excessive cost is the last acceptable cost.
    return bisect_left(range(1, _SEARCH_MAX), True, key=lambda cost: _delta_of(cost, epsilon) > Decimal(delta))


@lru_cache(maxsize=256)
def epsilon_of(cost: int, delta: float = DEFAULT_DELTA) -> float:
    """Return the smallest ε, in steps of 0.0001, for which `cost` satisfies (ε, δ)-DP. Raises `ValueError`."""
    _require_delta(delta)
    if cost < 0:
        raise ValueError(f"the privacy cost must be at least 0, got {cost}")
    if not cost:
        return 0.0
    steps = bisect_left(range(_SEARCH_MAX), True, key=lambda step: _delta_of(cost, step / 10_000) <= Decimal(delta))
    return steps / 10_000


def noise_multiplier(cost: int, steps: int) -> float:
    """Return the noise, as a multiple of the clipping norm, at which `steps` full-batch steps cost `cost`."""
    return math.sqrt(steps * MILLIONTHS / cost)


def _require_delta(delta: float) -> None:
    if not 0 < delta < 1:
        raise ValueError(f"delta must be between 0 and 1, got {delta}")


def _delta_of(cost: int, epsilon: float) -> Decimal:
    """Return δ = Φ(μ/2 - ε/μ) - e^ε Φ(-μ/2 - ε/μ), written with Mills ratios so that nothing overflows."""
    with localcontext(_CONTEXT):
        mu = (Decimal(cost) / MILLIONTHS).sqrt()
        low = Decimal(epsilon) / mu - mu / 2
        density = _density(low)
        tail = density * _mills_ratio(abs(low))
        return (tail if low >= 0 else 1 - tail) - density * _mills_ratio(low + mu)


def _density(x: Decimal) -> Decimal:
    return (-x * x / 2).exp() / _ROOT_TWO_PI


def _mills_ratio(x: Decimal) -> Decimal:
    """Return Φ(-x) / φ(x) for x ≥ 0."""
    value = x
    if x < _SERIES_MAX:
        for index in range(_TERMS, 0, -1):
            value = x + value * x * x / (2 * index + 1)
        return 1 / (2 * _density(x)) - value
    for index in range(_TERMS, 0, -1):
        value = x + index / value
    return 1 / value
