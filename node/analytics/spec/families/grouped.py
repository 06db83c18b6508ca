"""The binomial family for `cbind(events, others)`: the outcome is a share, and its weight is the number of trials."""

from node.analytics.spec.families.base import Family, Requirement, WorkingValues
from node.analytics.spec.families.binomial import Binomial
from node.analytics.spec.families.links import Array
from node.base.extras import optional_imports

with optional_imports("numpy"):
    import numpy as np


class GroupedBinomial(Binomial):
    """As in R, the deviance compares with a model that fits each row's share."""

    is_binary = False

    def requirements(self, outcome: str, *, is_robust: bool) -> list[Requirement]:
        return [Requirement(f"{outcome} needs counts >= 0", lambda shares: shares >= 0)]

    def unit_deviance(self, response: Array, means: Array) -> Array:
        return 2 * (_relative_entropy(response, means) + _relative_entropy(1 - response, 1 - means))

    def working_values(self, response: Array, predictor: Array, weights: Array) -> WorkingValues:
        return Family.working_values(self, response, predictor, weights)

    def likelihood_constant(self, response: Array, weights: Array) -> float:
        """-2 times the log-likelihood of the model that fits each share."""
        from scipy import special  # slow to import

        events = weights * response
        others = weights * (1 - response)
        orders = special.gammaln(weights + 1) - special.gammaln(events + 1) - special.gammaln(others + 1)
        return float(-2 * (orders + special.xlogy(events, response) + special.xlogy(others, 1 - response)).sum())


def _relative_entropy(shares: Array, means: Array) -> Array:
    return shares * np.log(np.where(shares > 0, shares / means, 1))
