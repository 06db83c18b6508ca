"""The imputation models: their sums, a draw of their parameters, and draws of the rows' values.

They follow `norm`, `logreg` and `polyreg` of R's `mice` (van Buuren 2018, algorithms 3.1 and 3.4). The first axis of an
array is the imputation. A site may use BLAS, but what follows from the totals has the same bits on every CPU.
"""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final, TypeAlias

import numpy as np

from node.analytics.errors import AnalyticsError
from node.analytics.queries.imputation.randomness import SharedDraws
from node.analytics.queries.imputation.variables import Categorical, Numeric, Variable
from node.analytics.queries.regression.algebra import Array, from_triangle, to_triangle, triangle_size
from node.analytics.spec.logarithm import log
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Steps

ITERATIONS_MAX: Final = 50
_CONVERGED: Final = 1e-2
"""The squared length of the last step, in standard errors. The error after that step is of second order."""
_ALIASED: Final = 1e-10
"""A predictor is left out if the earlier ones leave less than this share of its sum of squares."""
_LOSS_SLACK: Final = 1e-9

Observed: TypeAlias = Callable[[Frame], Iterator[tuple[Array, Array]]]
"""For each imputation, the transposed predictors and the target in a site's rows that have the target."""
Summation: TypeAlias = Callable[[int, Callable[[Frame], Array]], Steps[Array]]
"""Sums this many real numbers for each imputation."""


@dataclass(frozen=True, slots=True)
class LinearDraw:
    """The parameters of a normal linear model."""

    coefficients: Array
    deviations: Array

    def sample(self, imputation: int, predictors: Array, uniforms: Array) -> Array:
        """A value for each row."""
        from scipy import special  # a daemon never draws, and would grow by 20 MB

        noise = self.deviations[imputation] * special.ndtri(uniforms)
        return np.asarray(self.coefficients[imputation] @ predictors + noise)


@dataclass(frozen=True, slots=True)
class MultinomialDraw:
    """The coefficients of each level but the first. With two levels, the model is logistic."""

    coefficients: Array

    def sample(self, imputation: int, predictors: Array, uniforms: Array) -> Array:
        """A level's index for each row."""
        probabilities = np.exp(_log_probabilities(self.coefficients[imputation], predictors))
        return np.asarray((np.cumsum(probabilities, axis=0)[:-1] < uniforms).sum(axis=0), np.float64)


Draw: TypeAlias = LinearDraw | MultinomialDraw


def sum_size(target: Variable, predictors: int) -> int:
    """The real numbers that one round of the target's model sums for each imputation."""
    if isinstance(target, Numeric):
        return triangle_size(predictors + 1)
    parameters = target.width * predictors
    return 1 + parameters + triangle_size(parameters)


def marginal(target: Variable, imputations: int, predictors: int) -> Draw:
    """The distribution of the observed values, from which the chains start."""
    if isinstance(target, Numeric):
        return LinearDraw(np.zeros((imputations, predictors)), np.ones(imputations))
    coefficients = np.zeros((imputations, target.width, predictors))
    reference, *others = target.shares
    coefficients[:, :, 0] = [log(share / reference) for share in others]
    return MultinomialDraw(coefficients)


class LinearModel:
    """Bayesian linear regression under the standard noninformative prior. A draw takes one sum."""

    def __init__(self, target: Numeric, predictors: int, rows: int) -> None:
        self._target = target
        self._predictors = predictors
        self._observed_rows = rows - target.missing

    def draw(self, observed: Observed, summation: Summation, label: bytes) -> Steps[Draw]:
        """`label` distinguishes the step from the query's others."""

        def local(frame: Frame) -> Array:
            matrices = (np.vstack(pair) for pair in observed(frame))
            return np.array([to_triangle(matrix @ matrix.T) for matrix in matrices])

        totals = yield from summation(sum_size(self._target, self._predictors), local)
        gram = np.array([from_triangle(entries, self._predictors + 1) for entries in totals])
        root = _inverse_root(gram[:, :-1, :-1])
        whitened = _apply(root.swapaxes(1, 2), gram[:, :-1, -1])
        residual_squares = np.maximum(gram[:, -1, -1] - _total(whitened * whitened), 0)
        degrees = self._observed_rows - np.count_nonzero(root.any(axis=1), axis=1)
        if degrees.min() < 2:
            raise AnalyticsError(
                f"Too few rows have a value of {self._target.name} for an imputation model with {self._predictors} "
                "parameters. Leave out that column, or some others."
            )
        draws = SharedDraws(label + totals.astype("<f8").tobytes())
        deviations = np.sqrt(residual_squares / [draws.chi_square(df) for df in degrees.tolist()])
        return LinearDraw(_apply(root, whitened + deviations[:, None] * draws.normals(whitened.shape)), deviations)


class MultinomialModel:
    """A normal approximation to the posterior. Newton's method starts at the estimates of the previous cycle."""

    def __init__(self, target: Categorical, predictors: int, rows: int, imputations: int) -> None:
        self._target = target
        self._predictors = predictors
        self._observed_rows = rows - target.missing
        self._estimates = marginal(target, imputations, predictors).coefficients

    def draw(self, observed: Observed, summation: Summation, label: bytes) -> Steps[Draw]:
        """`label` distinguishes the step from the query's others."""
        shape = self._estimates.shape
        imputations = len(self._estimates)
        point = self._estimates.reshape(imputations, -1)
        step = np.zeros_like(point)
        losses = np.full(imputations, math.inf)
        for _ in range(ITERATIONS_MAX):
            trial = point + step
            local = self._local_sums(observed, trial.reshape(shape))
            totals = yield from summation(sum_size(self._target, self._predictors), local)
            loss, score, entries = np.split(totals, [1, 1 + point.shape[1]], axis=1)
            is_accepted = loss.ravel() <= losses * (1 + _LOSS_SLACK)
            root = _inverse_root(np.array([from_triangle(each, point.shape[1]) for each in entries]))
            whitened = _apply(root.swapaxes(1, 2), score)
            if is_accepted.all() and _total(whitened * whitened).max() < _CONVERGED:
                self._estimates = (trial + _apply(root, whitened)).reshape(shape)
                normals = SharedDraws(label + totals.astype("<f8").tobytes()).normals(whitened.shape)
                return MultinomialDraw(self._estimates + _apply(root, normals).reshape(shape))
            point = np.where(is_accepted[:, None], trial, point)
            step = np.where(is_accepted[:, None], _apply(root, whitened), step / 2)
            losses = np.where(is_accepted, loss.ravel(), losses)
        raise AnalyticsError(
            f"The imputation model of {self._target.name} did not converge. Merge its rare levels, or leave it out."
        )

    def _local_sums(self, observed: Observed, coefficients: Array) -> Callable[[Frame], Array]:
        pseudo_predictors, pseudo_levels, pseudo_weight = _pseudo_rows(self._predictors, len(self._target.codes))

        def local(frame: Frame) -> Array:
            sums = []
            for own, (predictors, levels) in zip(coefficients, observed(frame), strict=True):
                # Each site adds its share of the pseudo-rows, because exp() differs between CPUs.
                weight = pseudo_weight * len(levels) / self._observed_rows
                pseudo_sums = _likelihood_sums(own, pseudo_predictors, pseudo_levels)
                sums.append(_likelihood_sums(own, predictors, levels) + weight * pseudo_sums)
            return np.array(sums)

        return local


def _pseudo_rows(predictors: int, levels: int) -> tuple[Array, Array, float]:
    """Rows that keep the coefficients finite under separation (White, Daniel and Royston 2010), and their weight.

    Each level occurs half a standard deviation above and below each predictor's mean.
    """
    shifts = np.eye(predictors)[:, 1:] / 2 if predictors > 1 else np.zeros((1, 1))
    points = np.hstack([shifts, -shifts])
    points[0] = 1
    matrix = np.tile(points, levels)
    return matrix, np.repeat(np.arange(levels, dtype=np.float64), points.shape[1]), predictors / matrix.shape[1]


def _log_probabilities(coefficients: Array, predictors: Array) -> Array:
    """For each level and row."""
    logits = np.vstack([np.zeros(predictors.shape[1]), coefficients @ predictors])
    logits -= logits.max(axis=0)
    return np.asarray(logits - np.log(np.exp(logits).sum(axis=0)))


def _likelihood_sums(coefficients: Array, predictors: Array, levels: Array) -> Array:
    """The negative log-likelihood, the score, and the triangle of the information."""
    others, size = coefficients.shape
    logarithms = _log_probabilities(coefficients, predictors)
    is_level = levels == np.arange(others + 1)[:, None]
    probabilities = np.exp(logarithms[1:])
    score = (is_level[1:] - probabilities) @ predictors.T
    information = np.zeros((others, size, others, size))
    for first in range(others):
        for second in range(first, others):
            weights = probabilities[first] * ((first == second) - probabilities[second])
            information[first, :, second] = (predictors * weights) @ predictors.T
    triangle = to_triangle(information.reshape(others * size, others * size))
    return np.concatenate([[-logarithms[is_level].sum()], score.ravel(), triangle])


def _inverse_root(gram: Array) -> Array:
    """U, such that U U' inverts each matrix. The column of an aliased predictor is 0, which leaves it out."""
    rest = gram.copy()
    root = np.zeros_like(gram) + np.eye(gram.shape[1])
    for k in range(gram.shape[1]):
        pivot = rest[:, k, k]
        is_kept = pivot > _ALIASED * np.abs(gram[:, k, k])
        scale = (is_kept / np.sqrt(np.where(is_kept, pivot, 1)))[:, None]
        row = rest[:, k, k + 1 :] * scale
        root[:, :, k] *= scale
        root[:, :, k + 1 :] -= root[:, :, k, None] * row[:, None]
        rest[:, k + 1 :, k + 1 :] -= row[:, :, None] * row[:, None]
    return root


def _apply(matrices: Array, vectors: Array) -> Array:
    return _total(matrices * vectors[:, None])


def _total(values: Array) -> Array:
    """The sums over the last axis. Unlike `sum`, `cumsum` adds in the same order on every CPU."""
    return np.cumsum(values, axis=-1)[..., -1]
