"""Gaussian, binomial and Poisson regression with the canonical links."""

import math
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError, Blocked, InconsistentSumsError, Rule
from node.analytics.queries.regression.algebra import Array, log
from node.analytics.queries.regression.design import Rows, column_values, scaled_values
from node.analytics.queries.regression.fitted import Fitted
from node.analytics.queries.regression.model import Census, ModelProcedure
from node.analytics.queries.regression.newton import (
    LEVERAGE_MAX,
    NullSums,
    Objective,
    PointSums,
    fit,
    has_enough_rows,
)
from node.analytics.queries.regression.sampling import Meat
from node.analytics.spec.formula.levels import event_code, has_event
from node.analytics.spec.plan import SITE
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Family, Glm
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Steps

_ROUNDING: Final = 1e-14


class GlmProcedure(ModelProcedure):
    """One round of counts, then one for each step of Newton's method."""

    def __init__(self, analysis: Analysis) -> None:
        assert isinstance(analysis.query, Glm)
        self._query = analysis.query
        super().__init__(analysis, self._query, GlmProcedure)
        has_site = any([variable.column for variable in term] == [SITE] for term in self._query.terms)
        self._site_can_separate = (
            analysis.is_guarded and has_site and self._query.family != "gaussian" and len(analysis.sites) > 1
        )

    def is_uninformative(self, frame: Frame) -> bool:
        # Such a site's coefficient is infinite, and the others are those of the fit without it.
        if not (self._site_can_separate and frame.rows):
            return False
        response = _response(self.analysis, self._query, frame, slice(None), 0)
        return not response.any() or (self._query.family == "binomial" and bool(response.all()))

    def explain_veto(self, rule: str) -> str:
        if rule == Rule.COHORT_SIZE and self._site_can_separate:
            return (
                f"The outcome varies within no site, or cohort {self._query.cohort} is empty, or it includes or "
                f"excludes fewer than {self.analysis.k} of a site's rows. Check it with `lepton stats count --cohort`."
            )
        return super().explain_veto(rule)

    def check_site(self, frame: Frame, *, own_cells: bool) -> None:
        super().check_site(frame, own_cells=own_cells)
        if self.analysis.is_guarded and frame.rows and self._query.exposure is not None:
            weights = frame.numbers[self._query.exposure] / frame.numbers[self._query.exposure].max()
            if not has_enough_rows(weights.sum() ** 2 / (weights @ weights)):
                raise Blocked(Rule.WEIGHTS, self.explain_veto(Rule.WEIGHTS))

    def _fit(self, census: Census) -> Steps[Fitted]:
        query, sampling = self._query, census.sampling
        total, exposure = census.weighted_totals
        exponent = census.exponents.get(query.response, 0) if query.family == "gaussian" else 0
        mean = math.ldexp(total / exposure, -exponent)
        if query.family == "binomial" and query.weights is None and query.ipw is None:
            mean = round(total) / census.rows
        # The dither can move a weighted mean of 1 to either side.
        elif query.family == "binomial" and abs(mean - 1) < _ROUNDING:
            mean = 1
        if query.family != "gaussian" and (mean == 0 or (query.family == "binomial" and mean == 1)):
            raise AnalyticsError(f"The outcome {query.response.column} is constant in this cohort. Choose another.")
        if query.family != "gaussian" and (mean < 0 or (query.family == "binomial" and mean > 1)):
            raise InconsistentSumsError
        objective = _GlmObjective(self.analysis, query, census, mean, exponent)
        found = yield from fit(objective, is_guarded=self.analysis.is_guarded)
        rows, rank, dispersion = sampling.rows, int(found.kept.sum()), 1.0
        if query.family == "gaussian" and rows <= rank:
            raise AnalyticsError(f"The model has {rank} parameters for {rows} rows, so it fits exactly. Remove terms.")
        if query.cluster is not None:
            # The default adjustment of sandwich::vcovCL.
            dispersion = sampling.clusters / (sampling.clusters - 1)
        elif query.family == "gaussian" and not sampling.is_robust:
            dispersion = found.loss / (rows - rank)
        return Fitted(objective, found, exponent, dispersion)

    def _summarize(self, census: Census, fitted: Fitted) -> Result:
        query, found, sampling = self._query, fitted.fit, census.sampling
        rows, rank = sampling.rows, int(found.kept.sum())
        deviance = aic = None
        if found.estimates is not None:
            deviance = math.ldexp(found.loss, 2 * fitted.exponent)
            aic = deviance + found.constant + 2 * rank
            if query.family == "gaussian":
                aic = rows * (log(2 * math.pi * deviance / rows) + 1) + 2 * (rank + 1) if deviance else None
                aic = aic and aic - sampling.log_weights
            if query.ipw is not None or (query.family == "binomial" and sampling.is_fractional):
                aic = None
        return {
            "events": self._shown_events(census) if query.family == "binomial" else None,
            "deviance": deviance,
            "df_residual": rows - rank,
            "null_deviance": math.ldexp(found.null_loss, 2 * fitted.exponent),
            "df_null": rows - query.intercept,
            "aic": aic,
        }

    def _valid_rows(self, frame: Frame) -> list[NDArray[np.bool_]]:
        query = self._query
        valid = [] if query.exposure is None else [frame.numbers[query.exposure] > 0]
        if query.family == "poisson":
            counts = _response(self.analysis, query, frame, slice(None), 0)
            valid.append((counts >= 0) & (query.is_robust or counts == np.floor(counts)))
        return valid

    def _requirements(self) -> list[str]:
        query = self._query
        needs = [] if query.exposure is None else [f"the offset needs {query.exposure} > 0"]
        if query.family == "poisson":
            whole = "" if query.is_robust else ", in whole numbers unless you add --robust"
            needs.append(f"a Poisson model needs {query.response.column} >= 0{whole}")
        return needs

    def _totals(self, frame: Frame, weights: Array) -> tuple[float, float]:
        query = self._query
        exposure = weights if query.exposure is None else weights * frame.numbers[query.exposure]
        return float((weights * _response(self.analysis, query, frame, slice(None), 0)).sum()), float(exposure.sum())


@dataclass(frozen=True, slots=True)
class _Working:
    """The working values of some rows."""

    deviance: float
    residuals: Array
    weights: Array


class _GlmObjective(Objective):
    def __init__(self, analysis: Analysis, query: Glm, census: Census, mean: float, exponent: int) -> None:
        self._analysis, self._query, self._exponent = analysis, query, exponent
        self.design, self.sampling = census.design, census.sampling
        self.is_linear, self.can_separate = query.family == "gaussian", query.family == "binomial"
        self.starts_at_null = query.intercept
        self._intercept = mean if self.is_linear else log(mean / (1 - mean) if self.can_separate else mean)
        self._null_weight = 1.0 if self.is_linear else mean * (1 - mean) if self.can_separate else mean

    def at_null(self, frame: Frame, basis: Array) -> NullSums:
        family, size = self._query.family, basis.shape[1]
        loss, constant, score, predictor, information = 0.0, 0.0, np.zeros(size), np.zeros(size), np.zeros((size, size))
        weights = self.sampling.weights(frame)
        for rows in self.design.chunks(frame.rows):
            columns, response, offset = self._read(frame, rows, basis)
            null = _working(family, response, self._intercept + offset, weights[rows])
            # Without an intercept, R's null model has no parameter at all.
            loss += (null if self._query.intercept else _working(family, response, offset, weights[rows])).deviance
            constant += _poisson_constant(response, weights[rows]) if family == "poisson" else 0
            score += columns @ null.residuals
            predictor += columns @ null.weights * self._intercept
            columns *= np.sqrt(null.weights)
            information += columns @ columns.T
        return NullSums(loss, constant, score, predictor, information)

    def at_point(self, frame: Frame, basis: Array, point: Array, *, with_meat: bool) -> PointSums:
        size = len(point)
        sums = PointSums(0.0, np.zeros(size), np.zeros((size, size)), np.zeros((size, size)))
        total = squares = 0.0
        weights = self.sampling.weights(frame)
        meat = Meat(frame, self.sampling.cluster, size) if with_meat else None
        for rows in self.design.chunks(frame.rows):
            columns, response, offset = self._read(frame, rows, basis)
            working = _working(self._query.family, response, point @ columns + offset, weights[rows])
            total, squares = total + float(working.weights.sum()), squares + float(working.weights @ working.weights)
            # The basis is orthonormal under the null model's weights.
            leverage = np.einsum("ij,ij->j", columns, columns) * self._null_weight * np.exp(offset)
            sums.levers += np.abs(columns[:, leverage > LEVERAGE_MAX]).argmax(axis=0).tolist()
            sums.loss += working.deviance
            sums.score += columns @ working.residuals
            if meat is not None:
                meat.add(rows, columns * working.residuals)
            columns *= np.sqrt(working.weights)
            sums.information += columns @ columns.T
        if meat is not None:
            sums.meat = meat.total()
        if frame.rows:
            sums.effective_rows = total * total / squares if squares else 0.0
        return sums

    def _read(self, frame: Frame, rows: slice, basis: Array) -> tuple[Array, Array, Array]:
        analysis, query = self._analysis, self._query
        response = _response(analysis, query, frame, rows, self._exponent)
        if query.exposure is None:
            offset = np.zeros(len(response))
        else:
            offset = np.log(column_values(analysis, query.exposure, frame, rows))
        return basis.T @ self.design.matrix(frame, rows), response, offset


def _response(analysis: Analysis, query: Glm, frame: Frame, rows: Rows, exponent: int) -> Array:
    if has_event(analysis.plan, query):
        return np.where(frame.codes[query.outcome][rows] == event_code(analysis.plan, query), 1.0, 0.0)
    return scaled_values(analysis, query.response, frame, rows, exponent)


def _working(family: Family, response: Array, predictor: Array, weights: Array) -> _Working:
    if family == "gaussian":
        residuals = response - predictor
        return _Working(float(weights * residuals @ residuals), weights * residuals, weights)
    if family == "binomial":
        # In terms of the odds against the observed class, nothing cancels when a probability is close to 1.
        sign = 2 * response - 1
        margin = sign * predictor
        odds = np.exp(-np.abs(margin))
        likelier = 1 / (1 + odds)
        deviance = 2 * (weights * (np.log1p(odds) + np.maximum(-margin, 0))).sum()
        residuals = sign * np.where(margin > 0, odds, 1) * likelier
        return _Working(float(deviance), weights * residuals, weights * odds * likelier * likelier)
    means = np.exp(predictor)
    ratios = np.log(np.where(response > 0, response, 1)) - predictor
    deviance = 2 * (weights * (response * ratios - (response - means))).sum()
    return _Working(float(deviance), weights * (response - means), weights * means)


def _poisson_constant(response: Array, weights: Array) -> float:
    """-2 times the log-likelihood of the saturated model."""
    values, inverse = np.unique(response[response > 0], return_inverse=True)
    counts = np.bincount(inverse, weights[response > 0])
    factorials = np.array([math.lgamma(value + 1) for value in values.tolist()])
    return float(-2 * counts @ (values * np.log(values) - values - factorials))
