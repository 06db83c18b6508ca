"""The Gamma family. See McCullagh and Nelder (1989), Generalized Linear Models, chapter 8."""

import math

from node.analytics.spec.families.base import Family, FitStatistics, Labels, Requirement
from node.analytics.spec.families.links import Array
from node.analytics.spec.logarithm import log
from node.analytics.spec.special import log_gamma
from node.base.extras import optional_imports

with optional_imports("numpy"):
    import numpy as np


class Gamma(Family):
    """A positive outcome whose standard deviation is proportional to its mean."""

    name = "gamma"
    labels = Labels(title="Gamma regression (inverse link)")
    mean_range = (0, math.inf)
    has_dispersion = True

    def requirements(self, outcome: str, *, is_robust: bool) -> list[Requirement]:
        return [Requirement(f"a Gamma model needs {outcome} > 0", lambda values: values > 0)]

    def variance(self, means: Array) -> Array:
        return means * means

    def unit_deviance(self, response: Array, means: Array) -> Array:
        ratios = response / means
        return 2 * (ratios - 1 - np.log(ratios))

    def likelihood_constant(self, response: Array, weights: Array) -> float:
        return float(2 * weights @ np.log(response))

    def aic(self, fit: FitStatistics) -> float | None:
        """As in R's `Gamma()$aic`, which takes the dispersion from the deviance."""
        if not fit.deviance:
            return None  # The likelihood of an exact fit is unbounded.
        shape = fit.total_weight / fit.deviance
        per_weight = 1 - 2 * (shape * log(shape) - shape - log_gamma(shape))
        return fit.total_weight * per_weight + fit.likelihood_constant + 2 * (fit.rank + 1)
