"""Each site's own estimates of a model's coefficients. The analyst's client pools them."""

import math
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError, Blocked, InconsistentSumsError, Rule
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.fitted import Fitted, variance_factor
from node.analytics.queries.regression.newton import EFFECTIVE_ROWS_MIN, fit
from node.analytics.queries.regression.objective import Fit, Objective
from node.analytics.queries.regression.sampling import count_clusters
from node.analytics.spec.plan import SITE
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Regression
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Steps, Sum, Totals, flags
from node.base.messages import Message

_STATES: Final = ("no-rows", None, "not-estimable", "infinite", "too-few-rows")
"""Why a site has no estimate of a coefficient. A site without rows sends zeros, which stand for the first."""
_ESTIMATED, _NOT_ESTIMABLE, _INFINITE, _TOO_FEW_ROWS = range(1, len(_STATES))
_INVOLVED: Final = 1e-6
_EXACT_FIT: Final = 1e-12
_SATURATED: Final = 1e-8
"""A robust variance below this share of the model-based one is 0: the fit reproduces the rows or clusters behind it."""


class _Estimates(NamedTuple):
    """The scaled coefficients at one site. Those without an estimate are 0, as are their standard errors."""

    states: NDArray[np.intp]
    estimates: Array
    errors: Array

    @staticmethod
    def absent(state: int, size: int) -> _Estimates:
        return _Estimates(np.full(size, state), np.zeros(size), np.zeros(size))


class MetaAnalysis:
    """An `Addition`. Each site fits the pooled design to its own rows, and fills its own part of one sum."""

    def __init__(self, analysis: Analysis, query: Regression, parameters: int) -> None:
        if any(variable.column == SITE for variable in query.variables):
            raise AnalyticsError(
                Message.of("{--meta-analysis} fits the model within each site. Remove `site` from the formula.")
            )
        self._analysis = analysis
        self._query = query
        cells = len(analysis.sites) * parameters
        self.sizes = (Size(counts=cells, reals=2 * cells, flags=1),)
        self.sums_max = 2

    def steps(self, fitted: Fitted) -> Steps[Result]:
        columns = fitted.objective.design.columns
        sites = self._analysis.sites
        if self._analysis.is_guarded:
            yield from self._require_no_dominated_fit(fitted)
        shape = len(sites), len(columns)

        def local(frame: Frame) -> tuple[Array, list[Array]]:
            states, estimates, errors = (np.zeros(shape) for _ in _Estimates._fields)
            if frame.rows:
                site = frame.codes[SITE][0]
                states[site], estimates[site], errors[site] = self._estimate(fitted, frame)
            return states, [estimates, errors]

        cells = math.prod(shape)
        totals = yield Sum(Size(counts=cells, reals=2 * cells), local)
        states = totals.counts.reshape(shape)
        estimates, errors = totals.reals.reshape(2, *shape)
        if (errors[states == _ESTIMATED] <= 0).any():
            raise InconsistentSumsError
        records = []
        for at, (column, shift) in enumerate(zip(columns, fitted.shifts.tolist(), strict=True)):
            for site, state, estimate, error in zip(sites, states[:, at], estimates[:, at], errors[:, at], strict=True):
                values = {"estimate": math.ldexp(estimate, shift), "std_error": math.ldexp(error, shift)}
                values_or_none = values if state == _ESTIMATED else dict.fromkeys(values)
                records.append({"name": column.name, "site": site, **values_or_none, "reason": _STATES[state]})
        return {"site_estimates": records}

    def _require_no_dominated_fit(self, fitted: Fitted) -> Steps[None]:
        (is_dominated,) = yield from flags(1, lambda frame: [self._is_dominated(fitted, frame)])
        if is_dominated:
            raise Blocked(
                Rule.WEIGHTS,
                f"A site's own fit would rest on fewer than {EFFECTIVE_ROWS_MIN} of its rows. Remove terms, use log() "
                "or sqrt() of a skewed column, or omit --meta-analysis. An exact study has no such rule.",
            )

    def _is_dominated(self, fitted: Fitted, frame: Frame) -> bool:
        """Whether the rules on weights and leverage forbid the site's own fit. Leaving would name the site."""
        try:
            self._fit_alone(fitted, frame)
        except Blocked:
            return True
        return False

    def _fit_alone(self, fitted: Fitted, frame: Frame) -> Fit | None:
        """None if the site's rows don't determine any fit."""
        if not frame.rows:
            return None
        steps = fit(fitted.objective, is_guarded=self._analysis.is_guarded, columns=fitted.fit.kept)
        try:
            return _run_at_site(steps, frame)
        except InconsistentSumsError:
            return None  # The site's columns are too close to collinear for a basis.

    def _estimate(self, fitted: Fitted, frame: Frame) -> _Estimates:
        size = len(fitted.fit.kept)
        own = self._fit_alone(fitted, frame)
        if own is None or not own.kept.any():
            return _Estimates.absent(_NOT_ESTIMABLE, size)
        if own.estimates is None or own.variances is None:
            return _Estimates.absent(_INFINITE if own.iterations > 1 else _NOT_ESTIMABLE, size)
        factor = self._variance_factor(fitted.objective, own, frame)
        if not factor:
            return _Estimates.absent(_TOO_FEW_ROWS, size)
        errors = np.sqrt(own.variances * factor)
        failures = {
            _NOT_ESTIMABLE: ~_is_estimable(fitted, own.kept, frame),
            _INFINITE: own.infinite,
            _TOO_FEW_ROWS: _is_saturated(fitted.objective, own, frame.rows) | ~(errors > 0),
        }
        states = np.select(list(failures.values()), list(failures), _ESTIMATED)
        is_estimated = states == _ESTIMATED
        return _Estimates(states, np.where(is_estimated, own.estimates, 0), np.where(is_estimated, errors, 0))

    def _variance_factor(self, objective: Objective, own: Fit, frame: Frame) -> float | None:
        """The factor of a site's variances, as in the pooled fit. None if the site is too small to estimate them."""
        sampling = objective.sampling
        is_used = sampling.weights(frame) > 0
        dispersion = None
        if objective.has_dispersion:
            df = int(is_used.sum()) - own.rank
            if df < 1 or own.loss <= _EXACT_FIT * own.null_loss:
                return None
            dispersion = _run_at_site(objective.pearson_chi_square(own), frame) / df
        if sampling.cluster is not None:
            clusters = count_clusters(frame, sampling.cluster, is_used)
            if clusters < 2:
                return None  # One cluster gives no variance estimate.
            sampling = replace(sampling, clusters=clusters)
        return variance_factor(self._query, sampling, dispersion)


def _run_at_site[T](steps: Steps[T], frame: Frame) -> T:
    """Run steps that sum no counts, with one site's sums as the totals."""
    try:
        step = next(steps)
        while True:
            _, reals = step.local(frame)
            raised = np.asarray(step.flags(frame), np.bool_)
            step = steps.send(Totals(np.zeros(0, np.int64), np.asarray(reals), raised))
    except StopIteration as stop:
        result: T = stop.value
        return result


def _is_saturated(objective: Objective, own: Fit, rows: int) -> NDArray[np.bool_]:
    """Which robust variances are 0 but for rounding."""
    assert own.variances is not None
    _, root = own.roots
    model_based = np.square(root).sum(axis=1)
    unit = own.loss / rows if objective.has_dispersion else objective.sampling.mean_weight
    return np.asarray(objective.is_robust & (own.variances < _SATURATED * unit * model_based))


def _is_estimable(pooled: Fitted, kept: NDArray[np.bool_], frame: Frame) -> NDArray[np.bool_]:
    """Which of a site's coefficients mean what the pooled ones do: those that absorb no column that the site drops.

    For example, without a factor's reference level, a fit drops the last level and compares the others with that.
    """
    information = pooled.objective.at_null(frame, np.eye(len(kept))).information
    norms = np.sqrt(np.maximum(np.diag(information), 0))
    dropped = pooled.fit.kept & ~kept & (norms > 0)
    cosines = information[kept] / norms[kept, None] / np.where(norms > 0, norms, 1)
    absorbed, *_ = np.linalg.lstsq(cosines[:, kept], cosines[:, dropped], rcond=None)
    estimable = kept.copy()
    estimable[kept] = (np.abs(absorbed) < _INVOLVED).all(axis=1)
    return estimable
