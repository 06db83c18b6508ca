"""The maximum likelihood estimate of a negative binomial model's theta, starting from the Poisson fit."""

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Final, NamedTuple, TypeAlias

import numpy as np

from node.analytics.errors import AnalyticsError
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.likelihood import Likelihood
from node.analytics.queries.regression.newton import minimize
from node.analytics.queries.regression.objective import Fit, Objective, PointSums
from node.analytics.spec.families.catalog import NEGATIVE_BINOMIAL
from node.analytics.spec.logarithm import log
from node.analytics.spec.special import exp
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Steps, reals

Reader: TypeAlias = Callable[[Frame, slice, Array], tuple[Array, Array, Array]]
"""`GlmObjective.read`."""

_EXCESS_MIN: Final = 1e-6
"""If the variance exceeds the mean by a smaller share, the model is Poisson's."""


class Theta(NamedTuple):
    """The estimate, and its standard error at fixed means, as in `MASS::theta.ml`."""

    estimate: float
    error: float


class _Rows(NamedTuple):
    columns: Array
    predictor: Array
    """Of the Poisson fit."""
    counts: Array
    weights: Array


def estimate_theta(poisson: Objective, read: Reader, start: Fit) -> Steps[Theta | None]:
    """None if the counts are not overdispersed, so that theta is infinite. `start` must have estimates."""
    likelihood = _NegativeBinomial(poisson, read, start)
    excess, means, squared_means = (yield from reals(3, likelihood.moments)).tolist()
    if excess <= _EXCESS_MIN * means:
        return None
    minimum = yield from minimize(likelihood, np.append(np.zeros(start.rank), log(squared_means / excess)))
    if minimum is None:
        raise AnalyticsError("The negative binomial model did not converge. Use the family quasipoisson.")
    theta = exp(float(minimum.point[-1]))
    return Theta(theta, theta / math.sqrt(minimum.sums.information[-1, -1]))


class _NegativeBinomial(Likelihood[_Rows]):
    """The parameters are the coefficients' changes from the Poisson fit, and the logarithm of theta."""

    def __init__(self, poisson: Objective, read: Reader, start: Fit) -> None:
        super().__init__(poisson, scales=1)
        assert start.estimates is not None
        _, root = start.roots
        self._read = read
        self._with_predictor = np.column_stack([root * math.sqrt(self.sampling.rows), start.estimates])

    def moments(self, frame: Frame) -> list[float]:
        """The first is twice the score of 1 / theta at 0 (Cameron and Trivedi 1986)."""
        _, predictor, counts, weights = self._site(frame)
        means = np.exp(predictor)
        return [float(weights @ each) for each in (np.square(counts - means) - counts, means, means * means)]

    def at_point(self, frame: Frame, basis: Array, point: Array, *, with_meat: bool) -> PointSums:
        from scipy import special  # slow to import

        columns, predictor, counts, weights = self._site(frame)
        means = np.exp(predictor + point[:-1] @ columns)
        theta = float(np.exp(point[-1]))
        family = replace(NEGATIVE_BINOMIAL, theta=theta)
        loss = weights @ family.unit_deviance(counts, means) + family.likelihood_constant(counts, weights)
        total = means + theta
        residuals = (counts - means) / total
        slopes = special.digamma(counts + theta) - special.digamma(theta) - np.log1p(means / theta) - residuals
        trigammas = special.polygamma(1, counts + theta) - special.polygamma(1, theta)
        curvatures = trigammas + means / (theta * total) + residuals / total
        score = theta * np.append(columns @ (weights * residuals), weights @ slopes)
        information = np.empty((len(point), len(point)))
        information[:-1, :-1] = columns * (weights * theta * means * (counts + theta) / total**2) @ columns.T
        information[-1, :-1] = information[:-1, -1] = -columns @ (weights * theta * means * residuals / total)
        information[-1, -1] = -score[-1] - theta**2 * (weights @ curvatures)
        return PointSums(float(loss), score, information, np.zeros(0))

    def _prepare(self, frame: Frame) -> _Rows:
        columns, counts, offset = self._read(frame, slice(0, frame.rows), self._with_predictor)
        return _Rows(columns[:-1], columns[-1] + offset, counts, self.sampling.weights(frame))
