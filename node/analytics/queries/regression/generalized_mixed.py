"""The deviance of a logistic or Poisson model with a random intercept, by adaptive Gauss-Hermite quadrature.

A group's effect is SD * u, for a standard normal u. Its likelihood is an integral over u, which is evaluated around the
integrand's mode (Liu and Pierce 1994). With one node, that is Laplace's approximation. The score is exact, and includes
how the mode and the curvature move. The information comes from central differences of the score.
"""

import math
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
from numpy.polynomial.hermite_e import hermegauss
from numpy.typing import NDArray

from node.analytics.queries.regression.algebra import Array, apply, multiply
from node.analytics.queries.regression.glm import GlmObjective
from node.analytics.queries.regression.likelihood import Likelihood, starting_values, with_estimates
from node.analytics.queries.regression.linear_mixed import SINGULAR, START, Estimates
from node.analytics.queries.regression.newton import Minimum
from node.analytics.queries.regression.objective import Fit, PointSums
from node.analytics.queries.regression.sampling import cluster_codes
from node.analytics.spec.mixed import Mixed
from node.analytics.spec.special import sinh
from node.analytics.sums.frame import Frame

_DIFFERENCE: Final = 1e-5
_MODE_STEPS_MAX: Final = 100
_MODE_TOLERANCE: Final = 1e-7
"""Of the last Newton step, whose square is the remaining error."""


@dataclass(frozen=True, slots=True)
class _Rows:
    columns: Array
    """The transposed design matrix in the basis."""
    predictor: Array
    """Of the GLM, with the offset."""
    response: Array
    trials: Array
    """1, unless the outcome is `cbind(events, others)`."""
    codes: NDArray[np.intp]
    groups: int

    def by_group(self, values: Array) -> Array:
        """Each group's sum over its trials."""
        return np.asarray(np.bincount(self.codes, self.trials * values, self.groups), np.float64)


class _Value(NamedTuple):
    log_likelihood: float
    score: Array
    modes: Array


class GeneralizedMixed(Likelihood[_Rows]):
    """The parameters are the changes from the GLM's coefficients, and arsinh of the SD. The link is canonical."""

    def __init__(self, glm: GlmObjective, start: Fit, query: Mixed) -> None:
        super().__init__(glm, scales=1)
        self._glm = glm
        self._start = start
        self._query = query
        self._family = query.distribution
        self._marginal, basis = starting_values(start)
        self._basis = basis * math.sqrt(self.sampling.rows)
        self.first_point = np.append(np.zeros(start.rank), START)

    def at_point(self, frame: Frame, basis: Array, point: Array, *, with_meat: bool) -> PointSums:
        rows = self._site(frame)
        rule = hermegauss(self._query.nagq)
        value = self._evaluate(rows, point, np.zeros(rows.groups), rule)
        slopes = np.full((len(point), len(point)), np.nan)
        if math.isfinite(value.log_likelihood):
            for slope, change in zip(slopes, np.eye(len(point)) * _DIFFERENCE, strict=True):
                above = self._evaluate(rows, point + change, value.modes, rule)
                below = self._evaluate(rows, point - change, value.modes, rule)
                slope[:] = (below.score - above.score) / (2 * _DIFFERENCE)
        return PointSums(-2 * value.log_likelihood, value.score, (slopes + slopes.T) / 2, np.zeros(0))

    def estimates(self, minimum: Minimum) -> Estimates:
        """As in lme4, the standard errors allow for the uncertainty of the SD."""
        coefficients = self._marginal + apply(self._basis, minimum.point[:-1])
        root = multiply(self._basis, minimum.root[:-1])
        deviation = sinh(float(minimum.point[-1]))
        return Estimates(
            fit=with_estimates(self._start, coefficients, root, minimum.iterations),
            covariances=[np.array([[deviation * deviation]])],
            is_singular=abs(deviation) < SINGULAR,
            deviance=minimum.sums.loss + self._start.constant,
        )

    def _prepare(self, frame: Frame) -> _Rows:
        with_predictor = np.column_stack([self._basis, self._marginal])
        columns, response, offset = self._glm.read(frame, slice(0, frame.rows), with_predictor)
        codes = cluster_codes(frame, self._query.groups[0])
        trials = self.sampling.weights(frame)
        return _Rows(columns[:-1], columns[-1] + offset, response, trials, codes, int(codes.max(initial=-1)) + 1)

    def _evaluate(self, rows: _Rows, point: Array, start: Array, rule: tuple[Array, Array]) -> _Value:
        """The log-likelihood relative to the saturated model's."""
        family = self._family
        predictor = rows.predictor + point[:-1] @ rows.columns
        deviation = float(np.sinh(point[-1]))
        modes = self._find_modes(rows, predictor, deviation, start)
        means = family.link.inverse(predictor + deviation * modes[rows.codes])
        weights = family.variance(means)
        # Both families' variances are at most quadratic, so this difference is their exact derivative.
        weight_slopes = weights * (family.variance(means + 1) - family.variance(means - 1)) / 2
        weight = rows.by_group(weights)
        weight_slope = rows.by_group(weight_slopes)
        curvatures = 1 + deviation**2 * weight

        nodes, node_weights = rule
        offsets = nodes[:, None] / np.sqrt(curvatures)
        effects = modes + offsets
        terms = np.empty_like(effects)
        residuals = np.empty((len(nodes), len(predictor)))
        for at, effect in enumerate(effects):
            log_likelihoods, residuals[at] = self._row_terms(rows, predictor + deviation * effect[rows.codes])
            terms[at] = rows.by_group(log_likelihoods) + (nodes[at] ** 2 - effect**2) / 2
        largest = terms.max(axis=0)
        shares = np.exp(terms - largest) * node_weights[:, None] / node_weights.sum()
        integrals = shares.sum(axis=0)
        shares /= integrals
        log_likelihood = (largest + np.log(integrals) - np.log(curvatures) / 2).sum()

        # The derivatives by each group's curvature and mode, and then by the rows' predictors and by the SD.
        residual = np.array([rows.by_group(each) for each in residuals])
        gradients = shares * (deviation * residual - effects)
        by_curvature = -(1 + (gradients * offsets).sum(axis=0)) / (2 * curvatures)
        by_mode = gradients.sum(axis=0) + by_curvature * deviation**3 * weight_slope
        by_predictor = (shares[:, rows.codes] * residuals).sum(axis=0)
        by_predictor += deviation**2 * by_curvature[rows.codes] * weight_slopes
        by_predictor -= deviation * (by_mode / curvatures)[rows.codes] * weights
        by_deviation = (shares * effects * residual).sum(axis=0)
        by_deviation += by_curvature * deviation * (2 * weight + deviation * modes * weight_slope)
        by_deviation += by_mode * (rows.by_group(rows.response - means) - deviation * modes * weight) / curvatures
        score = np.append(rows.columns @ (rows.trials * by_predictor), by_deviation.sum() * np.cosh(point[-1]))
        return _Value(float(log_likelihood), score, modes)

    def _row_terms(self, rows: _Rows, predictor: Array) -> tuple[Array, Array]:
        """Each row's log-likelihood and residual."""
        response = rows.response
        means = self._family.link.inverse(predictor)
        if self._family.is_binary:
            # This stays finite where a probability rounds to 1.
            return -np.logaddexp(0, (1 - 2 * response) * predictor), response - means
        return -self._family.unit_deviance(response, means) / 2, response - means

    def _find_modes(self, rows: _Rows, predictor: Array, deviation: float, start: Array) -> Array:
        """Each group's likeliest u, or NaN. Newton's method converges if no step moves a predictor by more than 1."""
        modes = start.copy()
        for _ in range(_MODE_STEPS_MAX):
            means = self._family.link.inverse(predictor + deviation * modes[rows.codes])
            gradients = deviation * rows.by_group(rows.response - means) - modes
            steps = gradients / (1 + deviation**2 * rows.by_group(self._family.variance(means)))
            modes += steps / np.maximum(np.abs(deviation * steps), 1)
            if not np.abs(steps).max(initial=0) * max(abs(deviation), 1) > _MODE_TOLERANCE:
                return modes
        return np.full_like(modes, np.nan)
