"""The families whose variance can exceed that of a binomial or Poisson outcome."""

import math
from dataclasses import dataclass

from node.analytics.spec.families.base import Family, FitStatistics, Labels, Requirement
from node.analytics.spec.families.binomial import Binomial
from node.analytics.spec.families.links import Array, Log
from node.analytics.spec.families.poisson import Poisson
from node.base.extras import optional_imports

with optional_imports("numpy"):
    import numpy as np


class QuasiBinomial(Binomial):
    """An event with an estimated dispersion. R's users choose it for weights that are not whole numbers."""

    name = "quasibinomial"
    labels = Labels(title="Quasi-binomial regression", ratio="Odds ratio", divergence=Binomial.labels.divergence)
    has_dispersion = True

    def aic(self, fit: FitStatistics) -> float | None:
        return None


class QuasiPoisson(Poisson):
    """A count whose variance is proportional to its mean (Wedderburn 1974)."""

    name = "quasipoisson"
    labels = Labels(title="Quasi-Poisson regression", ratio="Rate ratio", divergence=Poisson.labels.divergence)
    has_dispersion = True

    @property
    def takes_exposure(self) -> bool:
        return self.link == Log()

    def requirements(self, outcome: str, *, is_robust: bool) -> list[Requirement]:
        return [Requirement(f"a quasi-Poisson model needs {outcome} >= 0", lambda counts: counts >= 0)]

    def aic(self, fit: FitStatistics) -> float | None:
        return None


@dataclass(frozen=True)
class NegativeBinomial(Family):
    """A count with the variance mean + mean² / theta. The fit estimates theta, as `MASS::glm.nb` does."""

    theta: float = 1.0

    name = "negative-binomial"
    labels = Labels(title="Negative binomial regression", ratio="Rate ratio", divergence=Poisson.labels.divergence)
    mean_range = (0, math.inf)
    has_dispersion = False
    has_theta = True
    is_count = True

    @property
    def takes_exposure(self) -> bool:
        return True

    def requirements(self, outcome: str, *, is_robust: bool) -> list[Requirement]:
        text = f"a negative binomial model needs {outcome} >= 0, in whole numbers"
        return [Requirement(text, lambda counts: (counts >= 0) & (counts == np.floor(counts)))]

    def variance(self, means: Array) -> Array:
        return means + means * means / self.theta

    def unit_deviance(self, response: Array, means: Array) -> Array:
        log_ratios = np.log(np.where(response > 0, response / means, 1))
        log_shifted = np.log1p((response - means) / (means + self.theta))
        return np.asarray(2 * (response * log_ratios - (response + self.theta) * log_shifted))

    def likelihood_constant(self, response: Array, weights: Array) -> float:
        """-2 times the log-likelihood of the saturated model, to which a count of 0 adds nothing."""
        from scipy import special  # slow to import

        theta = self.theta
        counts = response[response > 0]
        orders = -special.betaln(counts, theta) - np.log(counts)
        log_likelihoods = orders - theta * np.log1p(counts / theta) - counts * np.log1p(theta / counts)
        return float(-2 * weights[response > 0] @ log_likelihoods)

    def aic(self, fit: FitStatistics) -> float | None:
        return fit.deviance + fit.likelihood_constant + 2 * (fit.rank + 1)
