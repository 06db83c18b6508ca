"""Solves a model's estimating equation, sum of w r z = 0, with a fixed number of noisy Newton steps.

z is a row of the design in a basis that whitens the information matrix, and r is its residual. The weight w is the
largest, up to 1, that keeps the row's score and information within their norms, so the mechanism never has to clip.
In a model of an event, w doesn't depend on the outcome, and so adds no bias. Otherwise it also limits large residuals.

The search rounds improve the point, the basis and the norms. The final rounds keep the basis and the norms, and are
averaged. See docs/internals/private-statistics.md.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import reduce
from typing import Final, NamedTuple

import numpy as np

from node.analytics.private.mechanism import NORM_MAX, NORM_MIN
from node.analytics.private.procedure import NoisySum, NoisyTotal, Steps, Vectors
from node.analytics.private.regression.families import Tuning
from node.analytics.private.regression.scaling import Summary, octaves
from node.analytics.private.regression.spectrum import Spectrum, decompose
from node.analytics.queries.regression.algebra import Array, apply, dot, from_triangle, multiply, triangle_size
from node.analytics.spec.families.base import Family
from node.analytics.sums.frame import Frame

SEARCH_ROUNDS: Final = 6
FINAL_ROUNDS: Final = 3
# Parts of the fit's cost, each divided evenly among its rounds.
SEARCH_SCORE: Final = 0.14
SEARCH_INFORMATION: Final = 0.16
FINAL_SCORE: Final = 0.32
FINAL_INFORMATION: Final = 0.32
MEAT: Final = 0.03
PULL: Final = 0.02
WEIGHTS: Final = 0.01
RESIDUALS: Final = 0.12
"""Taken off the top in a linear model of a number, for histograms of the scores. Half is for the last one."""
EXTRA_PULL: Final = 0.03
"""Likewise for the pull, since such a model is more often misspecified."""
JUMP_SQUARED_MAX: Final = 3.0
"""An indicator's squared effect on z, relative to `Norms.leverage`."""
_NUMBER_VARIANCE: Final = 0.06
"""The tails of a number's residuals add about as much noise as an event with this variance has."""

_MEAT_MAX: Final = 0.35
_PULL_FULL: Final = 0.1
"""A row pulls in full once it can lose this part of the score's norm."""
_BINS: Final = 32
_STANDS_OUT: Final = 4.0
"""A bin of the scores' histogram counts from this many standard deviations of its noise."""
_HEADROOM: Final = 32.0
"""A histogram of the scores reaches this far above the current norm."""
_SEARCH_MARGIN: Final = 0.7
"""A search round's norm, relative to the longest scores that the last histogram shows."""
_EIGENVALUE_MIN: Final = 1e-3
"""Limits how far one round stretches a direction of the basis."""
_STEP_TRUST_MIN: Final = 0.3


@dataclass(frozen=True, slots=True)
class Model:
    """What the fit needs to know about a query."""

    size: int
    has_intercept: bool
    family: Family
    tuning: Tuning
    is_event: bool
    """Whether the outcome is 0 or 1."""
    read: Callable[[Frame], tuple[Array, Array]]
    """The transposed design matrix, and the outcome."""
    share: float
    """The part of the query's cost that is left for the fit."""
    noise: float
    """The standard deviation of a sum of norm 1 at the whole cost."""
    bounds: tuple[float, float] | None
    """The range to which a numeric outcome is clipped, if it is not transformed."""

    @property
    def lengths(self) -> tuple[int, ...]:
        """As in `PrivateProcedure`."""
        step = self.size + triangle_size(self.size)  # The score and the information.
        if self.is_event:
            search = [step] * SEARCH_ROUNDS
        else:
            # Each round has a histogram of the scores, and one more follows.
            search = [step + _BINS] * SEARCH_ROUNDS + [_BINS]
        final = [step] * (FINAL_ROUNDS - 1)
        last = 2 * step + 1  # With the meat, the pull and the lost weight.
        return (*search, *final, last)

    @property
    def extra_meat(self) -> float:
        """Taken off the top for the meat, whose noise fades more slowly than the estimate's as the budget grows."""
        at_unit_noise = 0.09 if self.is_event else 0.18
        return min(max(at_unit_noise / self.noise, MEAT), _MEAT_MAX) - MEAT

    def part(self, share: float) -> float:
        """The part of the query's cost for one of the constants above."""
        for_residuals = 0.0 if self.is_event else RESIDUALS + EXTRA_PULL
        return share * self.share * (1 - self.extra_meat - for_residuals)


@dataclass(frozen=True, slots=True)
class Norms:
    """The bounds on a row. They grow as the noise shrinks, so that fewer rows are downweighted.

    The constants that balance the two are from simulations.
    """

    length: float
    """For w |z|."""
    leverage: float
    """For w |z|², times the row's variance relative to the average."""

    @staticmethod
    def choose(model: Model, units: float, event_rate: float) -> Norms:
        """`event_rate` is ignored for a number."""
        size = model.size
        variance = event_rate * (1 - event_rate) if model.is_event else _NUMBER_VARIANCE
        score = math.sqrt(units * variance / size) / model.noise
        information = units / (model.noise * size * math.sqrt(size))
        return Norms(
            length=math.sqrt(size * max(1, 2.2 * math.sqrt(score) - 1.6)),
            leverage=1.5 * size * math.sqrt(max(1, information / 12)),
        )


class _Rows(NamedTuple):
    """Some rows' values at a `Point`."""

    z: Array
    """With a column for each row."""
    weights: Array
    residuals: Array
    variances: Array


@dataclass(frozen=True, slots=True)
class Point:
    """Where a round evaluates its sums."""

    model: Model
    basis: Array
    """The design times this matrix is z."""
    coefficients: Array
    """Those of z."""
    variance: float
    """The average variance of a logistic model's outcome, and else 1."""
    score_norm: float
    information_norm: float
    length_max: float
    """For w |z|, apart from the limit on the residual. Infinite for an event, whose score's norm implies it."""

    def score(self, share: float) -> NoisySum:
        """The sum of w r z."""

        def contributions(frame: Frame) -> Array:
            z, weights, residuals, _ = self._rows(frame)
            return (z * (weights * residuals)).T

        return NoisySum(self.model.size, self.score_norm, self.model.part(share), contributions)

    def information(self, share: float) -> NoisySum:
        """Minus the derivative of the score, for constant weights."""

        def contributions(frame: Frame) -> Array:
            z, weights, _, variances = self._rows(frame)
            return _outer(z * np.sqrt(weights * variances))

        return NoisySum(triangle_size(self.model.size), self.information_norm, self.model.part(share), contributions)

    def meat(self) -> NoisySum:
        """The variance of the score, in units of its norm. A person's mean of it is at least that of their score."""

        def contributions(frame: Frame) -> Array:
            z, weights, residuals, _ = self._rows(frame)
            return _outer(z * (weights * residuals / self.score_norm))

        model = self.model
        share = model.part(MEAT) + model.extra_meat * model.share
        return NoisySum(triangle_size(model.size), 1.0, share, contributions)

    def pull(self) -> NoisySum:
        """The direction of the score that the weights remove. For an event, its mean is zero if the model is right."""

        def contributions(frame: Frame) -> Array:
            z, weights, residuals, _ = self._rows(frame)
            sizes = np.abs(residuals)
            largest = np.maximum(sizes, 1 - sizes) if self.model.is_event else sizes
            lost = (1 - weights) * largest * np.sqrt(_column_sums(z * z))
            return np.asarray(z * ((1 - weights) * residuals / np.maximum(lost, _PULL_FULL * self.score_norm))).T

        extra = 0 if self.model.is_event else EXTRA_PULL * self.model.share
        return NoisySum(self.model.size, 1.0, self.model.part(PULL) + extra, contributions)

    def lost_weight(self) -> NoisySum:
        """The sum of 1 - w. A row whose terms overflow has no weight."""

        def contributions(frame: Frame) -> Array:
            weights = np.nan_to_num(self._rows(frame).weights)
            return 1 - weights[:, None]

        return NoisySum(1, 1.0, self.model.part(WEIGHTS), contributions)

    def score_lengths(self, share: float) -> NoisySum:
        """A histogram of the scores' lengths before they are limited, in half octaves."""

        def contributions(frame: Frame) -> Vectors:
            z, weights, residuals, _ = replace(self, score_norm=math.inf)._rows(frame)
            lengths = np.sqrt(_column_sums(z * z)) * weights * np.abs(residuals)
            return octaves(np.square(lengths / (_HEADROOM * self.score_norm)), _BINS), 1.0

        return NoisySum(_BINS, 1.0, share * RESIDUALS * self.model.share, contributions)

    def _rows(self, frame: Frame) -> _Rows:
        design, outcome = self.model.read(frame)
        z = multiply(self.basis.T, design)
        predictor = _column_sums(z * self.coefficients[:, None])
        means = self.model.family.link.inverse(predictor)
        variances = self.model.family.variance(means)
        residuals = outcome - means
        lengths = np.sqrt(_column_sums(z * z))
        largest = np.maximum(means, 1 - means) if self.model.is_event else np.abs(residuals)
        # The largest factor by which a row exceeds one of the three norms.
        excess = np.maximum(largest / self.score_norm, lengths * variances / self.information_norm)
        excess = lengths * np.maximum(excess, 1 / self.length_max)
        weights = 1 / np.maximum(excess, 1)
        return _Rows(z, weights, residuals, variances)


@dataclass(frozen=True, slots=True)
class Fit:
    """The outcome of the final rounds, in the basis of `point`."""

    point: Point
    sampling: Array
    """The sandwich estimate of the coefficients' covariance."""
    noise: Array
    """The covariance that the noise adds."""
    margin: Array
    """An allowance for the noise in `sampling`."""
    swamped: Array
    """The part of the total covariance in directions whose information cannot be told from zero."""
    step: Array
    """From the mean of the final rounds' points to the estimate."""
    drift: Array
    """The difference between the last round's estimate and that of the final rounds before it."""
    drift_noise: Array
    """The covariance of `drift` if the fit has converged."""
    pull: Array
    """The direction in which the downweighted rows would move the estimate."""
    pull_noise: Array
    """The covariance of `pull` if they agree with the other rows."""
    mean_weight: float
    unnoticed: float
    """How many residuals beyond the limit could hide in the noise. 0 for an event."""


def fit(model: Model, summary: Summary, norms: Norms, basis: Array, jumps: Array) -> Steps[Fit]:
    """`basis` and `jumps` are from `standardize`."""
    units = summary.units
    low, high = model.tuning.start_range
    centre = min(max(summary.outcome.centre, low), high)
    point = _starting_point(model, norms, basis, centre, summary.outcome.scale)
    # Each row is an indicator's jump, as a change of z.
    moves = np.diag(jumps)
    for _ in range(SEARCH_ROUNDS):
        sums = [point.score(SEARCH_SCORE / SEARCH_ROUNDS), point.information(SEARCH_INFORMATION / SEARCH_ROUNDS)]
        if not model.is_event:
            sums.append(point.score_lengths(0.5 / SEARCH_ROUNDS))
        score, information, *histograms = yield tuple(sums)
        point, moves = _search(point, moves, units, score, information)
        for lengths in histograms:
            point = _with_norm(point, lengths, _SEARCH_MARGIN)
    unnoticed = 0.0
    if not model.is_event:
        (lengths,) = yield (point.score_lengths(0.5),)
        point = _with_final_norm(point, lengths, centre, units)
        unnoticed = _STANDS_OUT * lengths.sd
    return (yield from _average(point, moves, units, unnoticed))


def _starting_point(model: Model, norms: Norms, basis: Array, centre: float, scale: float) -> Point:
    """The model without covariates, for an outcome with this rough mean and standard deviation."""
    intercept = 0.0
    variance = model.tuning.variance_at_zero
    if model.has_intercept:
        intercept = model.family.link(centre)
        variance = float(model.family.variance(np.asarray(centre)))
    coefficients = np.zeros(model.size)
    coefficients[0] = intercept
    if model.is_event:
        residual = max(centre, 1 - centre)
        length_max = math.inf
    else:
        residual = 2 * scale + abs(centre - intercept)
        length_max = norms.length
    return Point(
        model=model,
        basis=basis,
        coefficients=coefficients,
        variance=variance,
        score_norm=_bounded(norms.length * residual),
        information_norm=norms.leverage * variance,
        length_max=length_max,
    )


def _search(point: Point, moves: Array, units: float, score: NoisyTotal, total: NoisyTotal) -> tuple[Point, Array]:
    """One step of Newton's method, and of whitening. Each is shrunk towards no change as far as noise explains it."""
    size = point.model.size
    scale = units * point.variance
    identity = np.eye(size)
    sd = total.sd / scale
    # Without the ridge, a rare level's direction would be stretched until its rows had no weight.
    ridge = multiply(moves.T, moves) * (point.variance / (JUMP_SQUARED_MAX * point.information_norm))
    surprise = _matrix(total.values, size) / scale + ridge - identity
    trust = _trust(surprise.ravel(), sd * sd * triangle_size(size))
    information = decompose(identity + trust * surprise - ridge)
    values = np.maximum(information.values, 2 * sd)
    # Tikhonov regularization damps the directions whose information is close to the noise.
    inverse = information.matrix(values / (values * values + 4 * sd * sd))
    step = apply(inverse, score.values) / scale
    step *= max(_trust(score.values, score.sd * score.sd * size), _STEP_TRUST_MIN)
    coefficients = point.coefficients + _limited(step, point, moves)

    # Whiten: multiply the basis by the inverse root of the information, and the coefficients by the root.
    padded = decompose(identity + trust * surprise)
    floor = min(max(trust * sd * math.sqrt(size / 2), _EIGENVALUE_MIN), 1)
    roots = np.sqrt(np.clip(padded.values, floor, 1 / _EIGENVALUE_MIN))
    change = padded.matrix(1 / roots)
    moved = replace(point, basis=multiply(point.basis, change), coefficients=apply(padded.matrix(roots), coefficients))
    return moved, multiply(moves, change)


def _trust(values: Array, noise: float) -> float:
    """The shrinkage factor (James and Stein 1961): the part of the values' sum of squares that exceeds the noise's."""
    return 1 - noise / max(dot(values, values), noise)


def _limited(step: Array, point: Point, moves: Array) -> Array:
    """The step, shortened to `Tuning.step_max`: first for each indicator, and then as a whole."""
    step_max = point.model.tuning.step_max
    if step_max is None:
        return step
    for move in moves:
        jump = dot(move, step)
        excess = abs(jump) - step_max
        if excess > 0:
            step = step - move * (math.copysign(excess, jump) / dot(move, move))
    length = math.sqrt(dot(step, step))
    return step * (step_max / max(length, step_max))


def _with_norm(point: Point, lengths: NoisyTotal, margin: float) -> Point:
    """Move the score's norm to the top of the highest bin that stands out from the noise."""
    counts = lengths.values / lengths.sd
    if not counts.max() > 2.5:
        return point
    top = int(np.argmax(counts >= min(counts.max(), _STANDS_OUT)))
    while top and counts[top - 1] > 2:
        top -= 1
    edge = math.sqrt(math.ldexp(1, -top))
    return replace(point, score_norm=_bounded(margin * _HEADROOM * point.score_norm * edge))


def _with_final_norm(point: Point, lengths: NoisyTotal, centre: float, units: float) -> Point:
    """Choose the score's norm for the final rounds of a numeric outcome."""
    # Limiting skewed residuals adds bias. The more rows can hide in the histogram's noise, the wider the margin.
    margin = min(1.4 + 60 * lengths.sd / units, 3)
    seen = _with_norm(point, lengths, 1).score_norm
    wide = _with_norm(point, lengths, margin).score_norm
    # The margin only adds noise once it exceeds what the range allows a typical row.
    residual_max = max(abs(bound - centre) for bound in point.model.bounds or (math.inf,))
    possible = math.sqrt(point.model.size) * residual_max
    return replace(point, score_norm=min(wide, max(seen, possible)))


def _bounded(norm: float) -> float:
    return min(norm, NORM_MAX) if norm > NORM_MIN else NORM_MIN


def _average(point: Point, moves: Array, units: float, unnoticed: float) -> Steps[Fit]:
    """Each round starts from the mean of the earlier rounds' Newton estimates."""
    size = point.model.size
    points = np.zeros(size)
    scores = np.zeros(size)
    informations = np.zeros((size, size))
    for done in range(1, FINAL_ROUNDS + 1):
        sums = point.score(FINAL_SCORE / FINAL_ROUNDS), point.information(FINAL_INFORMATION / FINAL_ROUNDS)
        checks = (point.meat(), point.pull(), point.lost_weight()) if done == FINAL_ROUNDS else ()
        score, total, *others = yield (*sums, *checks)
        points = points + point.coefficients
        scores = scores + score.values
        informations = informations + _matrix(total.values, size)
        sd = total.sd / math.sqrt(done)
        information = decompose(informations / done)
        floor = _floor(information, sd, units * point.variance)
        inverse = information.matrix(1 / np.maximum(information.values, floor))
        step = apply(inverse, scores / done)
        taken = step if done == FINAL_ROUNDS else _limited(step, point, moves)
        point = replace(point, coefficients=points / done + taken)
    meat, pull, lost = others
    lost_weight = min(max(float(lost.values[0]), 0), units)
    spectrum = decompose(_matrix(meat.values, size))
    squared_norm = point.score_norm * point.score_norm
    middle = spectrum.matrix(np.maximum(spectrum.values, 0) * squared_norm)
    # Without a standard deviation of its noise as a margin, a single result's meat can be far too small.
    # An event's scores are close to their norm, so half of that is enough.
    deviations = 0.5 if point.model.is_event else 1
    margin = np.eye(size) * (meat.sd * squared_norm * deviations)
    # The noise in the information matrix acts on the step.
    noise = np.eye(size) * (score.sd * score.sd / FINAL_ROUNDS + sd * sd * dot(step, step) / 2)
    noise += np.multiply.outer(step, step) * (sd * sd / 2)
    # If noise swamps a typical direction, those that seem to stand out do so by chance.
    is_weak = (information.values < floor) | (floor > units * point.variance)
    weak = information.matrix(is_weak / np.maximum(information.values, floor))
    return Fit(
        point=point,
        sampling=_sandwich(inverse, middle),
        noise=_sandwich(inverse, noise),
        margin=_sandwich(inverse, margin),
        swamped=_sandwich(weak, middle + noise + margin),
        step=step,
        drift=apply(inverse, score.values),
        drift_noise=_sandwich(inverse, noise * (FINAL_ROUNDS * FINAL_ROUNDS / (FINAL_ROUNDS - 1))),
        pull=apply(inverse, pull.values),
        # Besides the noise, about two rows for each lost unit of weight pull in a random direction.
        pull_noise=multiply(inverse, inverse) * (pull.sd * pull.sd + 2 * lost_weight / size),
        mean_weight=1 - lost_weight / units,
        unnoticed=unnoticed,
    )


def _floor(information: Spectrum, sd: float, typical: float) -> float:
    """The eigenvalue that noise alone rarely exceeds, or almost never if a `typical` one is far above that."""
    values = information.values
    weak = int(np.count_nonzero(values < sd * 3))
    edge = sd * math.sqrt(2 * max(weak, 1))
    return max(edge + 0.6 * sd, min(edge + 3 * sd, typical / 5))


def _sandwich(bread: Array, meat: Array) -> Array:
    return multiply(multiply(bread, meat), bread)


def _column_sums(matrix: Array) -> Array:
    """Unlike `sum`, this rounds a column in the same way however many there are."""
    return reduce(np.add, matrix)


def _outer(z: Array) -> Array:
    """The distinct entries of each column's outer product, scaled so that their norm is the column's squared norm."""
    first, second = np.triu_indices(len(z))
    scales = np.where(first == second, 1, math.sqrt(2))
    return (z[first] * z[second] * scales[:, None]).T


def _matrix(entries: Array, size: int) -> Array:
    """The matrix of a sum of `_outer`."""
    return from_triangle(entries, size) / np.where(np.eye(size), 1, math.sqrt(2))
