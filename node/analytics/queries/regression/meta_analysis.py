"""Each site's own estimates of a model's coefficients. The analyst's client pools them."""

import math
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError, Blocked, InconsistentSumsError, Rule
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.fitted import Fitted
from node.analytics.queries.regression.newton import EFFECTIVE_ROWS_MIN, Fit, fit
from node.analytics.queries.regression.sampling import cluster_codes
from node.analytics.spec.plan import SITE
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Cox, Glm
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Steps, Sum, Totals, flags

_STATES: Final = ("no-rows", None, "not-estimable", "infinite", "too-few-rows")
"""Why a site has no estimate of a coefficient. A site without rows sends zeros, which stand for the first."""
_ESTIMATED, _NOT_ESTIMABLE, _INFINITE, _TOO_FEW_ROWS = range(1, len(_STATES))
_INVOLVED: Final = 1e-6
_EXACT_FIT: Final = 1e-12
_SATURATED: Final = 1e-8
"""A robust variance below this share of the model-based one is 0: the fit reproduces the rows or clusters behind it."""


class MetaAnalysis:
    """An `Addition`. Each site fits the pooled design to its own rows, and fills its own part of one sum."""

    def __init__(self, analysis: Analysis, query: Glm | Cox, parameters: int) -> None:
        if any(variable.column == SITE for variable in query.variables):
            raise AnalyticsError("--meta-analysis fits the model within each site. Remove `site` from the formula.")
        self._analysis, self._query = analysis, query
        cells = len(analysis.sites) * parameters
        self.sizes = (Size(counts=cells, reals=2 * cells, flags=1),)
        self.sums_max = 2

    def steps(self, fitted: Fitted) -> Steps[Result]:
        columns, sites = fitted.objective.design.columns, self._analysis.sites
        if self._analysis.is_guarded and (yield from flags(1, lambda frame: [self._is_dominated(fitted, frame)])).any():
            raise Blocked(
                Rule.WEIGHTS,
                f"A site's own fit would rest on fewer than {EFFECTIVE_ROWS_MIN} of its rows. Remove terms, use log() "
                "or sqrt() of a skewed column, or omit --meta-analysis. An exact study has no such rule.",
            )

        def local(frame: Frame) -> tuple[Array, Array]:
            values = np.zeros((3, len(sites), len(columns)))
            if frame.rows:
                values[:, frame.codes[SITE][0]] = self._estimate(fitted, frame)
            return values[0], values[1:]

        cells = len(sites) * len(columns)
        totals = yield Sum(Size(counts=cells, reals=2 * cells), local)
        states, (estimates, errors) = totals.counts.reshape(len(sites), -1), totals.reals.reshape(2, len(sites), -1)
        if (errors[states == _ESTIMATED] <= 0).any():
            raise InconsistentSumsError
        records = []
        for at, (column, shift) in enumerate(zip(columns, fitted.shifts.tolist(), strict=True)):
            for site, state, estimate, error in zip(sites, states[:, at], estimates[:, at], errors[:, at], strict=True):
                values = {"estimate": math.ldexp(estimate, shift), "std_error": math.ldexp(error, shift)}
                values_or_none = values if state == _ESTIMATED else dict.fromkeys(values)
                records.append({"name": column.name, "site": site, **values_or_none, "reason": _STATES[state]})
        return {"site_estimates": records}

    def _is_dominated(self, fitted: Fitted, frame: Frame) -> bool:
        """Whether the rules on weights and leverage forbid the site's own fit. Leaving would name the site."""
        try:
            self._fit_alone(fitted, frame)
        except Blocked:
            return True
        return False

    def _fit_alone(self, fitted: Fitted, frame: Frame) -> Fit | None:
        """None if the site's rows don't determine any fit."""
        steps = fit(fitted.objective, is_guarded=self._analysis.is_guarded, columns=fitted.fit.kept)
        try:
            step = next(steps)
            while frame.rows:
                reals, raised = np.asarray(step.local(frame)[1]), np.asarray(step.flags(frame), np.bool_)
                step = steps.send(Totals(np.zeros(0, np.int64), reals, raised))
        except StopIteration as stop:
            found: Fit = stop.value
            return found
        except InconsistentSumsError:
            pass  # The site's columns are too close to collinear for a basis.
        return None

    def _estimate(self, fitted: Fitted, frame: Frame) -> Array:
        """The states, estimates and standard errors of the scaled coefficients at one site."""
        values, own = np.zeros((3, len(fitted.fit.kept))), self._fit_alone(fitted, frame)
        if own is None or not own.kept.any():
            values[0] = _NOT_ESTIMABLE
        elif own.estimates is None or own.variances is None:
            values[0] = _INFINITE
        elif not (dispersion := self._dispersion(replace(fitted, fit=own), frame)):
            values[0] = _TOO_FEW_ROWS
        else:
            errors = np.sqrt(own.variances * dispersion)
            objective = fitted.objective
            unit = own.loss / frame.rows if objective.is_linear else objective.sampling.mean_weight
            is_zero = objective.is_robust & (own.variances < _SATURATED * unit * np.square(own.roots[1]).sum(1))
            failures = [~_is_estimable(fitted, own.kept, frame), own.infinite, is_zero | ~(errors > 0)]
            values[0] = np.select(failures, [_NOT_ESTIMABLE, _INFINITE, _TOO_FEW_ROWS], _ESTIMATED)
            values[1:] = np.where(values[0] == _ESTIMATED, [own.estimates, errors], 0)
        return values

    def _dispersion(self, own: Fitted, frame: Frame) -> float:
        """The factor of a site's variances, as in the pooled fit. Zero if the site is too small to estimate them."""
        objective, found = own.objective, own.fit
        is_used = objective.sampling.weights(frame) > 0
        df = int(is_used.sum() - found.kept.sum())
        if objective.is_linear and (df < 1 or found.loss <= _EXACT_FIT * found.null_loss):
            return 0.0
        if (column := objective.sampling.cluster) is not None:
            clusters = np.unique(cluster_codes(frame, column)[is_used]).size
            return 0.0 if clusters < 2 else clusters / (clusters - 1) if isinstance(self._query, Glm) else 1.0
        return found.loss / df if objective.is_linear and not objective.is_robust else 1.0


def _is_estimable(pooled: Fitted, kept: NDArray[np.bool_], frame: Frame) -> NDArray[np.bool_]:
    """Which of a site's coefficients mean what the pooled ones do: those that absorb no column that the site drops.

    For example, without a factor's reference level, a fit drops the last level and compares the others with that.
    """
    information = pooled.objective.at_null(frame, np.eye(len(kept))).information
    norms = np.sqrt(np.maximum(np.diag(information), 0))
    dropped = pooled.fit.kept & ~kept & (norms > 0)
    cosines = information[kept] / norms[kept, None] / np.where(norms > 0, norms, 1)
    absorbed = np.linalg.lstsq(cosines[:, kept], cosines[:, dropped], rcond=None)[0]
    estimable = kept.copy()
    estimable[kept] = (np.abs(absorbed) < _INVOLVED).all(axis=1)
    return estimable
