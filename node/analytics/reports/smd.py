"""Standardized mean differences as R's tableone defines them: the mean over all pairs of groups.

Yang and Dalton 2012, "A unified approach to measuring the effect size between two groups using SAS".
"""

import math
from collections.abc import Sequence
from itertools import combinations

import numpy as np
from numpy.typing import NDArray

_SINGULAR = math.sqrt(np.finfo(np.float64).eps)
"""The tolerance of R's `MASS::ginv`."""


def numeric_smd(groups: Sequence[tuple[float, float]]) -> float | None:
    """The SMD of groups with these means and standard deviations, if it is defined."""
    return _mean([_ratio(abs(a - b), math.hypot(s, t) / math.sqrt(2)) for (a, s), (b, t) in combinations(groups, 2)])


def categorical_smd(groups: Sequence[Sequence[int]]) -> float | None:
    """The SMD of groups with these counts of each level, if it is defined."""
    if not all(map(sum, groups)) or any(len(counts) < 2 for counts in groups):
        return None
    shares = [np.array(counts[1:]) / sum(counts) for counts in groups]
    return _mean([_mahalanobis(a, b) for a, b in combinations(shares, 2)])


def _mahalanobis(a: NDArray[np.float64], b: NDArray[np.float64]) -> float | None:
    covariance = (np.diag(a + b) - np.outer(a, a) - np.outer(b, b)) / 2
    if not covariance.any():
        return _ratio(float(np.abs(a - b).max()), 0)
    return math.sqrt(max(0.0, float((a - b) @ np.linalg.pinv(covariance, _SINGULAR, hermitian=True) @ (a - b))))


def _ratio(difference: float, spread: float) -> float | None:
    if spread:
        return difference / spread
    return None if difference else 0.0


def _mean(pairs: Sequence[float | None]) -> float | None:
    defined = [value for value in pairs if value is not None and math.isfinite(value)]
    return math.fsum(defined) / len(pairs) if pairs and len(defined) == len(pairs) else None
