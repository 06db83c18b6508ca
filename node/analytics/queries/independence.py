"""The tests of a contingency table whose result hides cells. They give the same bits on every CPU."""

import math
from typing import Final

import numpy as np

from node.analytics.queries.suppression import Counts
from node.analytics.sums.procedure import Result

_FISHER_REACH_MAX: Final = 1_000_000
_FISHER_TIE: Final = 1 + 1e-7
"""As in R, a table counts as equally likely within this factor."""


def chi_square(cells: Counts) -> Result | None:
    """The statistic of R's `chisq.test`, for a table without empty rows or columns."""
    if min(cells.shape) < 2:
        return None
    expected = np.outer(cells.sum(axis=1).astype(np.float64), cells.sum(axis=0)) / int(cells.sum())
    deviations, yates = np.abs(cells - expected), cells.shape == (2, 2)
    if yates:
        deviations -= min(0.5, deviations.min())
    return {
        "statistic": math.fsum((deviations * deviations / expected).ravel()),
        "df": (cells.shape[0] - 1) * (cells.shape[1] - 1),
        "yates": yates,
        "expected_min": float(expected.min()),
    }


def fisher(cells: Counts) -> Result | None:
    """R's two-sided `fisher.test` for a 2 x 2 table."""
    if cells.shape != (2, 2):
        return None
    (a, b), (c, d) = cells.tolist()
    mode = (a + b + 1) * (a + c + 1) // (a + b + c + d + 2)
    # Beyond 40 standard deviations, the hypergeometric probabilities underflow.
    reach = min(200 + 40 * math.isqrt(min(a + b, c + d, a + c, b + d)), _FISHER_REACH_MAX)
    low, high = max(0, a - d, mode - reach), min(a + b, a + c, mode + reach)
    x = np.arange(low, high, dtype=np.float64)
    below, above = np.split((a + b - x) * (a + c - x) / ((x + 1) * (d - a + x + 1)), [mode - low])
    weights = np.concatenate([np.cumprod(1 / below[::-1])[::-1], [1.0], np.cumprod(above)])
    observed = weights[a - low] if low <= a <= high else 0.0
    return {"p": min(1.0, math.fsum(weights[weights <= observed * _FISHER_TIE]) / math.fsum(weights))}
