"""The binomial family, with one trial per row: logistic regression."""

from node.analytics.spec.families.base import Family, FitStatistics, Labels, WorkingValues
from node.analytics.spec.families.links import Array, Logit
from node.base.extras import optional_imports

with optional_imports("numpy"):
    import numpy as np


class Binomial(Family):
    """An event, whose mean is its probability."""

    name = "binomial"
    labels = Labels(
        title="Logistic regression",
        ratio="Odds ratio",
        divergence="Some values predict the outcome perfectly (separation).",
        known_as="logistic regression",
    )
    mean_range = (0, 1)
    has_dispersion = False
    is_binary = True
    outcome_transforms = ("none", "factor")

    def variance(self, means: Array) -> Array:
        return means * (1 - means)

    def unit_deviance(self, response: Array, means: Array) -> Array:
        likelihoods = np.where(response > 0, means, 1 - means)
        return -2 * np.log(likelihoods)

    def working_values(self, response: Array, predictor: Array, weights: Array) -> WorkingValues:
        if self != Binomial(Logit()):
            return super().working_values(response, predictor, weights)
        # In terms of the odds of the less likely class, nothing cancels when a probability is close to 1.
        sign = 2 * response - 1
        margin = sign * predictor  # The log odds of the observed class.
        odds = np.exp(-np.abs(margin))
        likelier = 1 / (1 + odds)
        losses = np.log1p(odds) + np.maximum(-margin, 0)
        residuals = sign * np.where(margin > 0, odds, 1) * likelier
        return WorkingValues(
            deviance=float(2 * (weights * losses).sum()),
            residuals=weights * residuals,
            weights=weights * odds * likelier * likelier,
        )

    def aic(self, fit: FitStatistics) -> float | None:
        if fit.has_fractional_weights:
            return None  # A weight counts trials, so the likelihood needs whole numbers.
        # Honest sites' constant is 0, because the saturated model's likelihood is 1.
        return fit.deviance + fit.likelihood_constant + 2 * fit.rank
