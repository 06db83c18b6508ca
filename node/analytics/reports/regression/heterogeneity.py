"""The REML estimate of the variance between sites, as in `metafor::rma` (Viechtbauer 2005)."""

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

import numpy as np

_GRID_POINTS: Final = 200
_BISECTIONS: Final = 60


def reml_variance(points: Sequence[tuple[float, float]]) -> float:
    """tau² for at least two estimates, each with its variance. The likelihood can have several maxima."""
    estimates, variances = np.array(points).T

    def weighted(tau2: float) -> tuple[np.ndarray, np.ndarray]:
        weights = 1 / (variances + tau2)
        return weights, np.square(estimates - weights @ estimates / weights.sum())

    def slope(tau2: float) -> float:
        weights, squares = weighted(tau2)
        return float(weights**2 @ squares - weights.sum() + weights @ weights / weights.sum())

    def likelihood(tau2: float) -> float:
        weights, squares = weighted(tau2)
        return float(np.log(weights).sum() - np.log(weights.sum()) - weights @ squares)

    # Beyond this, the likelihood only falls.
    largest = 4 * (np.ptp(estimates) ** 2 + variances.max())
    grid = [0.0, *np.geomspace(variances.min() / 100, largest, _GRID_POINTS).tolist()]
    maxima = [0.0]
    for low, high in pairwise(grid):
        if slope(low) > 0 >= slope(high):
            for _ in range(_BISECTIONS):
                middle = (low + high) / 2
                low, high = (middle, high) if slope(middle) > 0 else (low, middle)
            maxima.append(high)
    return max(maxima, key=likelihood)
