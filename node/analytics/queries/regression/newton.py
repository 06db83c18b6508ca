"""Minimizes a deviance by Newton's method with step halving, one round per step.

The first round finds a basis in which the design's columns are orthonormal. Sites sum the score and the information in
that basis, so an ill-conditioned design loses no more digits than in a QR decomposition of the pooled rows.

If a coefficient is infinite, a guarded fit stops. Any other continues until the remaining coefficients have reached
their limits, which are the estimates that R prints.
"""

import math
from abc import ABC, abstractmethod
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError, Blocked, InconsistentSumsError, Rule
from node.analytics.queries.regression.algebra import (
    Array,
    apply,
    dot,
    from_triangle,
    multiply,
    orthonormalize,
    row_sums,
    to_triangle,
    triangle_size,
)
from node.analytics.queries.regression.design import Design
from node.analytics.queries.regression.sampling import Sampling
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Size, Steps, Sum, Totals, reals

BASIS_ROUNDS_MAX: Final = 4
ITERATIONS_MAX: Final = {True: 30, False: 60}
"""In a guarded study, and otherwise. They include the rounds whose step is rejected."""
EFFECTIVE_ROWS_MIN: Final = 3
LEVERAGE_MAX: Final = 0.9
_HALVINGS_MAX: Final = 5
_REFUSALS_MAX: Final = 3
_OVERFLOWS_MAX: Final = 10
_CONVERGED: Final = 1e-10
"""The squared length of the last step, in standard errors."""
_NEARLY_CONVERGED: Final = 1e-3
_STALLED: Final = 1e-4
_AT_LIMIT: Final = 1e-8
"""Toward infinity, the finite coefficients are about this far from their limits."""
_LOSS_SLACK: Final = 1e-8
_NULL_CONSTANTS: Final = 2
_SUM_MAX: Final = 1e40
_NAMED_MAX: Final = 3


@dataclass(frozen=True, slots=True)
class NullSums:
    """A site's sums at the model without covariates."""

    loss: float
    constant: float
    """The part of -2 log-likelihood that the loss lacks."""
    score: Array
    predictor: Array
    """The weighted products of the columns with the linear predictor."""
    information: Array


@dataclass(slots=True)
class PointSums:
    """A site's sums at given coefficients."""

    loss: float
    score: Array
    information: Array
    meat: Array
    """The sum of the scores' outer products, if it was asked for."""
    effective_rows: float = math.inf
    levers: list[int] = field(default_factory=list)
    """For each row whose leverage exceeds `LEVERAGE_MAX`, the column that contributes most to it."""


class Objective(ABC):
    """A model's deviance on a site's rows, with the design matrix multiplied by `basis`. It may use BLAS."""

    design: Design
    sampling: Sampling
    is_linear = False
    """Whether one step reaches the minimum."""
    has_dispersion = False
    """Whether the dispersion is estimated, from `pearson_chi_square`."""
    loss_min = 0.0
    can_separate = True
    """Whether a deviance that approaches 0 means infinite coefficients."""
    starts_at_null = True
    """Whether the model includes the one without covariates."""

    @property
    def is_robust(self) -> bool:
        return self.sampling.is_robust

    @abstractmethod
    def at_null(self, frame: Frame, basis: Array) -> NullSums:
        """The sums at the model without covariates."""

    @abstractmethod
    def at_point(self, frame: Frame, basis: Array, point: Array, *, with_meat: bool) -> PointSums:
        """The sums at the coefficients `basis @ point`."""

    def pearson_chi_square(self, fit: "Fit") -> Steps[float]:
        """The sum of the squared Pearson residuals at a fit's estimates. Only a model with a dispersion needs it."""
        raise NotImplementedError


@dataclass(frozen=True, slots=True)
class Fit:
    """The coefficients of the scaled design, if the search found them, and the names of the infinite ones."""

    kept: NDArray[np.bool_]
    """False for an aliased column."""
    infinite: NDArray[np.bool_]
    """The columns whose estimates only show how far the search went."""
    null_loss: float
    constant: float
    iterations: int
    loss: float = math.nan
    estimates: Array | None = None
    variances: Array | None = None
    """For a dispersion of 1, unless they are robust."""
    covariance: Array | None = None
    diverging: tuple[str, ...] = ()
    roots: tuple[Array, ...] = ()
    """At the last two points, a root of the covariance matrix without robust errors."""

    @property
    def rank(self) -> int:
        """The number of columns that are not aliased."""
        return int(self.kept.sum())


@dataclass(frozen=True, slots=True)
class _Start:
    basis: Array
    kept: NDArray[np.bool_]
    spreads: Array
    """Each column's standard deviation, up to a common factor."""
    loss: float
    constant: float
    point: Array
    step: Array


def sum_sizes(parameters: int, *, is_robust: bool) -> tuple[Size, Size]:
    """The sizes of the two kinds of sums."""
    return Size(reals=_NULL_CONSTANTS + 2 * parameters + triangle_size(parameters)), Size(
        reals=1 + parameters + (1 + is_robust) * triangle_size(parameters), flags=_HALVINGS_MAX + parameters
    )


def rounds_max(*, is_guarded: bool) -> int:
    """The most sums that a fit needs."""
    return BASIS_ROUNDS_MAX + ITERATIONS_MAX[is_guarded]


def has_enough_rows(effective_rows: float) -> bool:
    """The rule on a site's working weights w: (sum of w)^2 / (sum of w^2) is at least `EFFECTIVE_ROWS_MIN`."""
    return effective_rows >= EFFECTIVE_ROWS_MIN * (1 - 1e-9)


def are_infinite(before: Array, after: Array) -> NDArray[np.bool_]:
    """From `Fit.roots`. Each step toward infinity multiplies a variance by e. Near a minimum, none changes."""
    return row_sums(np.square(after)) > 2 * row_sums(np.square(before))


def fit(objective: Objective, *, is_guarded: bool, columns: NDArray[np.bool_] | None = None) -> Steps[Fit]:
    """Fit the design, or only the given columns of it.

    Raises:
        Blocked: In a guarded study, a few rows would dominate a site's sums, or determine a coefficient.
    """
    none = np.zeros(len(objective.design.columns), np.bool_)
    start = yield from _find_basis(objective, ~none if columns is None else columns)
    if not start.kept.any():
        if columns is None:
            raise AnalyticsError("No term of the model varies in this cohort. Choose other terms, or another cohort.")
        return Fit(none, none, start.loss, start.constant, 1, start.loss, np.zeros(len(none)))
    search = _Search(objective, start, is_guarded=is_guarded)
    for iteration in range(2, ITERATIONS_MAX[is_guarded] + 1):
        trial = search.trial()
        if search.update((yield trial.sum()), with_meat=trial.with_meat):
            return search.solution(iteration)
        if search.is_diverging:
            break
    diverging = _fastest(objective.design, start, search.step)
    return Fit(start.kept, none, start.loss, start.constant, iteration, diverging=diverging)


class _Search:
    """The last accepted point, and the step to try from it."""

    def __init__(self, objective: Objective, start: _Start, *, is_guarded: bool) -> None:
        self._objective, self._start, self._is_guarded = objective, start, is_guarded
        self._point, self.step = start.point, start.step
        self._loss = start.loss if objective.starts_at_null and not objective.is_linear else math.inf
        self._unit = objective.sampling.mean_weight
        self._decrements = [dot(start.step, start.step) / self._unit]
        """At each accepted point, the loss that Newton's step is expected to remove, in units of the mean weight."""
        self._roots = [np.eye(len(start.point))] * 2
        """At the last two accepted points, a root of the inverse information."""
        self._meat: Array | None = None
        self._share = 1.0
        """The part of Newton's step that is left after halving."""
        self._refusals = 0
        self.is_diverging = False

    def trial(self) -> "_Trial":
        objective = self._objective
        with_meat = objective.is_robust and (objective.is_linear or self._decrements[-1] < _NEARLY_CONVERGED)
        return _Trial(objective, self._start, self._point, self.step, with_meat, self._is_guarded)

    def update(self, totals: Totals, *, with_meat: bool) -> bool:
        """Accept or shorten the step. Returns whether there is a `solution`."""
        _require_no_lever(self._objective.design, self._start, totals.flags[_HALVINGS_MAX:])
        if halvings := int(totals.flags[:_HALVINGS_MAX].sum()):
            self._refuse(halvings)
            return False
        size, decrements = len(self._point), self._decrements
        sums = _unpack(totals.reals, size)
        if sums.loss > self._loss + _LOSS_SLACK * (abs(self._loss) + self._unit):
            # The minimum of the parabola through both losses, with the slope at the first.
            gain = self._share * decrements[-1] * self._unit
            self._shorten(max(gain / (sums.loss - self._loss + 2 * gain), 0.1))
            return False
        root = orthonormalize(sums.information, np.eye(size), np.ones(size))
        whitened = apply(root.transform.T, sums.score)
        decrement = dot(whitened, whitened) / self._unit
        # A small group can overshoot into a flat region while the total loss falls. The next step would be huge.
        if not (root.is_resolved and root.kept.all()) or (self._loss < math.inf and decrement > 2 * decrements[-1] + 1):
            self._shorten(0.5)
            # Toward infinity, the information eventually has no correct digits. The last point must do.
            return not self._is_guarded and _is_stalled(decrements) and decrements[-1] < 100 * _AT_LIMIT
        self._point, self.step = self._point + self.step, apply(root.transform, whitened)
        self._loss, self._share = sums.loss, 1.0
        self._roots, self._meat = [self._roots[1], root.transform], sums.meat if with_meat else None
        decrements.append(decrement)
        if self._objective.is_linear:
            # The first step is exact but for rounding, which matters only to the residuals in the meat.
            is_exact = decrement * self._unit < _CONVERGED * _NEARLY_CONVERGED * sums.loss
            return not with_meat or len(decrements) > 2 or is_exact
        self.is_diverging = self._is_guarded and _is_stalled(decrements)
        tolerance = _AT_LIMIT if not self._is_guarded and _is_stalled(decrements) else _CONVERGED
        return decrement < tolerance and with_meat == self._objective.is_robust

    def solution(self, iterations: int) -> Fit:
        """The fit at the last accepted point and its step."""
        start = self._start
        left, right = _covariance_factors(start.basis, self._roots[1], self._meat)
        infinite = np.zeros(len(start.kept), np.bool_)
        roots = tuple(multiply(start.basis, root) for root in self._roots)
        if not (self._is_guarded or self._objective.is_linear) and self._decrements[-2] < _STALLED:
            infinite = are_infinite(*roots)
        return Fit(
            start.kept,
            infinite,
            start.loss,
            start.constant,
            iterations,
            max(self._loss - self._decrements[-1] * self._unit, self._objective.loss_min),
            apply(start.basis, self._point + self.step),
            np.maximum(row_sums(left * right), 0),
            from_triangle(to_triangle(multiply(left, right.T)), len(left)),
            tuple(column.name for column, each in zip(self._objective.design.columns, infinite, strict=True) if each),
            roots,
        )

    def _refuse(self, halvings: int) -> None:
        self._refusals += 1
        self._shorten(1 / (1 << halvings))
        if not self._is_guarded:
            self.is_diverging = self._refusals == _OVERFLOWS_MAX
        # Stop before a site finds no step at all, and leaves: then nobody could name the term.
        elif self._refusals == _REFUSALS_MAX or (halvings >= _REFUSALS_MAX and len(self._decrements) > 2):
            is_vanishing = self._loss < min(self._start.loss / 2, 10 * self._decrements[-1])
            if not (self._objective.can_separate and is_vanishing):
                raise _concentrated(self._objective.design, self._start, self.step)
            self.is_diverging = True

    def _shorten(self, share: float) -> None:
        self.step, self._share = self.step * share, self._share * share


def _find_basis(objective: Objective, columns: NDArray[np.bool_]) -> Steps[_Start]:
    size = len(columns)
    basis, kept, first = np.eye(size)[:, columns], columns.copy(), np.zeros((size, size))
    for attempt in range(BASIS_ROUNDS_MAX):
        null = yield from _sum_at_null(objective, basis)
        if not attempt:
            first[np.ix_(columns, columns)] = null.information
        found = orthonormalize(null.information, basis, np.sqrt(np.abs(np.diag(first))))
        basis = multiply(basis, found.transform)
        kept[kept] = found.kept
        if found.is_resolved:
            means = first[0] * first[0] / first[0, 0] if objective.design.has_intercept else 0
            spreads = np.sqrt(np.maximum(np.diag(first) - means, 0))
            point, step = apply(found.transform.T, null.predictor), apply(found.transform.T, null.score)
            return _Start(basis, kept, spreads, null.loss, null.constant, point, step)
    raise InconsistentSumsError


def _sum_at_null(objective: Objective, basis: Array) -> Steps[NullSums]:
    def local(frame: Frame) -> Array:
        sums = objective.at_null(frame, basis)
        return np.concatenate([[sums.loss, sums.constant], sums.score, sums.predictor, to_triangle(sums.information)])

    size = basis.shape[1]
    totals = yield from reals(sum_sizes(size, is_robust=False)[0].reals, local)
    (loss, constant), score, predictor, information = np.split(totals, _NULL_CONSTANTS + size * np.arange(3))
    return NullSums(float(loss), float(constant), score, predictor, from_triangle(information, size))


@dataclass(slots=True)
class _Trial:
    """One round at `point + step`.

    Newton's method overshoots on skewed columns, and the working weights then concentrate on a few rows. A site where
    they do halves the step until they don't, sends its sums at that point, and raises a flag so that all discard the
    total. Sending zeros instead would expose the other sites' sums.
    """

    objective: Objective
    start: _Start
    point: Array
    step: Array
    with_meat: bool
    is_guarded: bool
    _last: tuple[Frame, Array, NDArray[np.bool_]] | None = None

    def sum(self) -> Sum:
        size = sum_sizes(len(self.point), is_robust=self.with_meat)[1]
        return Sum(size, lambda frame: ((), self._evaluate(frame)[1]), lambda frame: self._evaluate(frame)[2])

    def _evaluate(self, frame: Frame) -> tuple[Frame, Array, NDArray[np.bool_]]:
        if self._last is None or self._last[0] is not frame:
            self._last = self._search(frame)
        return self._last

    def _search(self, frame: Frame) -> tuple[Frame, Array, NDArray[np.bool_]]:
        flags = np.zeros(_HALVINGS_MAX + len(self.point), np.bool_)
        for halvings in range(_HALVINGS_MAX + 1):
            is_last_resort = halvings == _HALVINGS_MAX and not self.is_guarded
            point = self.point if is_last_resort else self.point + self.step / (1 << halvings)
            sums = self.objective.at_point(frame, self.start.basis, point, with_meat=self.with_meat)
            meat = to_triangle(sums.meat) if self.with_meat else ()
            values = np.concatenate([[sums.loss], sums.score, to_triangle(sums.information), meat])
            if np.abs(values).max() < _SUM_MAX and (has_enough_rows(sums.effective_rows) or not self.is_guarded):
                flags[:halvings] = True
                flags[_HALVINGS_MAX:][sums.levers] = self.is_guarded
                return frame, values, flags
        raise _concentrated(self.objective.design, self.start, self.step)


def _unpack(totals: Array, size: int) -> PointSums:
    (loss,), score, information, meat = np.split(totals, [1, 1 + size, 1 + size + triangle_size(size)])
    meat = from_triangle(meat, size) if meat.size else meat
    return PointSums(float(loss), score, from_triangle(information, size), meat)


def _covariance_factors(basis: Array, root: Array, meat: Array | None) -> tuple[Array, Array]:
    """A and B, such that A B' is the covariance matrix."""
    factor = multiply(basis, root)
    if meat is None:
        return factor, factor
    bread = multiply(factor, root.T)
    return multiply(bread, meat), bread


def _is_stalled(decrements: list[float]) -> bool:
    """Near a finite minimum, each step gains a vanishing share of the last one's gain. Toward infinity, it is 1/e."""
    if len(decrements) < 4 or not _CONVERGED < decrements[-1] < _STALLED:
        return False
    return decrements[-1] > decrements[-2] / 5 and decrements[-2] > decrements[-3] / 5


def _fastest(design: Design, start: _Start, step: Array) -> tuple[str, ...]:
    """The columns through which a step changes the linear predictor most, or their term if they are many."""
    changes = np.abs(apply(start.basis, step)) * start.spreads
    columns = [column for column, each in zip(design.columns, changes, strict=True) if each >= changes.max() / 8]
    terms = Counter(column.term for column in columns)
    return tuple(dict.fromkeys(each.term if terms[each.term] > _NAMED_MAX else each.name for each in columns))


def _concentrated(design: Design, start: _Start, step: Array) -> Blocked:
    return Blocked(
        Rule.WEIGHTS,
        f"The fit would rest on fewer than {EFFECTIVE_ROWS_MIN} of a site's rows, mainly through "
        f"{', '.join(_fastest(design, start, step))}. If that is skewed, use its log() or sqrt(). If it almost "
        "determines the outcome, remove it.",
    )


def _require_no_lever(design: Design, start: _Start, flags: NDArray[np.bool_]) -> None:
    if flags.any():
        terms = dict.fromkeys(design.columns[at].term for at in np.flatnonzero(start.kept)[flags])
        raise Blocked(
            Rule.WEIGHTS,
            f"One row is so extreme in {', '.join(terms)} that the fit would reproduce its outcome (leverage above "
            f"{LEVERAGE_MAX}). Use log() or sqrt() of the column, or remove the term.",
        )
