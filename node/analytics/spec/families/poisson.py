"""The Poisson family: regression of counts and rates."""

import math

from node.analytics.spec.families.base import Family, FitStatistics, Labels, Requirement, WorkingValues
from node.analytics.spec.families.links import Array, Log
from node.base.extras import optional_imports

with optional_imports("numpy"):
    import numpy as np


class Poisson(Family):
    """A count, whose variance equals its mean."""

    name = "poisson"
    labels = Labels(
        title="Poisson regression",
        ratio="Rate ratio",
        binary_ratio="Risk ratio",
        divergence="A group has only counts of 0 (separation).",
    )
    mean_range = (0, math.inf)
    has_dispersion = False
    is_count = True

    @property
    def takes_exposure(self) -> bool:
        return self == Poisson(Log())

    def requirements(self, outcome: str, *, is_robust: bool) -> list[Requirement]:
        text = f"a Poisson model needs {outcome} >= 0"
        if is_robust:
            # Sandwich errors need only the mean to be right (Gourieroux, Monfort and Trognon 1984).
            return [Requirement(text, lambda counts: counts >= 0)]
        text += ", in whole numbers unless you add --robust"
        return [Requirement(text, lambda counts: (counts >= 0) & (counts == np.floor(counts)))]

    def variance(self, means: Array) -> Array:
        return means

    def unit_deviance(self, response: Array, means: Array) -> Array:
        return 2 * _half_deviance(response, means, np.log(means))

    def working_values(self, response: Array, predictor: Array, weights: Array) -> WorkingValues:
        if self != Poisson(Log()):
            return super().working_values(response, predictor, weights)
        means = np.exp(predictor)
        deviance = 2 * (weights * _half_deviance(response, means, predictor)).sum()
        return WorkingValues(float(deviance), weights * (response - means), weights * means)

    def likelihood_constant(self, response: Array, weights: Array) -> float:
        """-2 times the log-likelihood of the saturated model, to which a count of 0 adds nothing."""
        is_positive = response > 0
        counts, inverse = np.unique(response[is_positive], return_inverse=True)
        frequencies = np.bincount(inverse, weights[is_positive])
        log_factorials = np.array([math.lgamma(count + 1) for count in counts.tolist()])
        log_likelihoods = counts * np.log(counts) - counts - log_factorials
        return float(-2 * frequencies @ log_likelihoods)

    def aic(self, fit: FitStatistics) -> float | None:
        return fit.deviance + fit.likelihood_constant + 2 * fit.rank


def _half_deviance(response: Array, means: Array, log_means: Array) -> Array:
    """y log(y / mean) - (y - mean), where 0 log(0) is 0."""
    log_ratios = np.log(np.where(response > 0, response, 1)) - log_means
    return np.asarray(response * log_ratios - (response - means))
