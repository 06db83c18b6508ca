"""Private linear and logistic regression: the rounds, the result and the forecast."""

import math
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError
from node.analytics.private.procedure import Forecast, PrivateProcedure, Steps
from node.analytics.private.regression.families import PRIVATE_FAMILIES
from node.analytics.private.regression.fit import (
    FINAL_INFORMATION,
    FINAL_SCORE,
    JUMP_SQUARED_MAX,
    Fit,
    Model,
    Norms,
    fit,
)
from node.analytics.private.regression.scaling import Scaling, is_binary, standardize
from node.analytics.queries.regression.algebra import Array, apply, chi_square, dot, multiply, row_sums
from node.analytics.queries.regression.contrasts import parse_contrast
from node.analytics.queries.regression.design import Column, Design, base_values, check_site_reference
from node.analytics.queries.regression.fitted import finite
from node.analytics.spec.formula.checks import check_model
from node.analytics.spec.formula.levels import declared_levels, event_code
from node.analytics.spec.logarithm import log
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Glm, Variable, term_label
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result
from node.base.messages import Message

PARAMETERS_MAX: Final = 50
_SWAMPED_FROM: Final = 0.5
"""An estimate is withheld if this much of its variance comes from directions without information."""
_DRIFT_MAX: Final = 4.0
"""The last round may move an estimate by this many standard deviations of its noise."""
_EVENT_RATE: Final = 0.25
_RESIDUAL_NORM: Final = 3.7
_INFORMATION_EFFECT: Final = 8.0
"""This and `_RESIDUAL_NORM` match the forecast to simulations."""


class PrivateGlm(PrivateProcedure):
    """Two rounds to centre and scale the variables, then those of `fit`."""

    def __init__(self, analysis: Analysis) -> None:
        super().__init__(analysis)
        query = analysis.query
        plan = analysis.plan
        assert isinstance(query, Glm)
        check_model(query, plan)
        check_site_reference(analysis, query)
        self._query = query
        self._design = Design(analysis, query)
        self._scaling = Scaling(analysis, query, self._clip)
        for variable, levels in self._design.levels.items():
            if len(levels) < 2:
                raise AnalyticsError(f"{variable.column} has only one level. Remove it from the model.")
        names = [column.name for column in self._design.columns]
        if len(names) > PARAMETERS_MAX:
            raise AnalyticsError(
                f"The model has {len(names)} parameters, and a private study allows {PARAMETERS_MAX}, because each "
                "adds noise to all. Remove terms, or use factors with fewer levels."
            )
        if query.anova and not query.terms:
            raise AnalyticsError(Message.of("The model has no term to test. Add one, or remove {--anova}."))
        self._contrasts = [(text, parse_contrast(text, names)) for text in query.contrasts]
        is_plain = query.response.transform == "none" and analysis.is_numeric(query.outcome)
        self._model = Model(
            size=len(names),
            has_intercept=query.intercept,
            family=query.distribution,
            tuning=PRIVATE_FAMILIES[query.distribution],
            is_event=is_binary(plan, query),
            read=self._read,
            share=1 - self._scaling.share,
            noise=self.noise_sd(1, 1),
            bounds=analysis.numeric(query.outcome).range if is_plain else None,
        )

    @property
    def lengths(self) -> tuple[int, ...]:
        return (*self._scaling.lengths, *self._model.lengths)

    def usable(self, frame: Frame) -> Frame:
        """Leaving rows out before the sums keeps them out of the count, the scaling and each person's mean."""
        is_kept = defined_rows(self.analysis, self._query, self._clip(frame))
        return frame if is_kept.all() else frame.take(np.flatnonzero(is_kept))

    def steps(self) -> Steps[Result]:
        model = self._model
        summary = yield from self._scaling.steps()
        rate = summary.outcome.centre
        norms = Norms.choose(model, summary.units, rate)
        basis, jumps = standardize(self.analysis, self._query, summary, math.sqrt(JUMP_SQUARED_MAX * norms.leverage))
        solution = yield from fit(model, summary, norms, basis, jumps)
        deviations = 1 / np.sqrt(row_sums(np.square(solution.point.basis)))
        limit = solution.point.score_norm / math.sqrt(model.size)
        spans = np.where(jumps > 0, jumps / np.diag(basis), deviations)
        return self._describe(solution, spans) | {
            "units": summary.units,
            "mean_weight": finite(solution.mean_weight),
            "is_outcome_rare": model.is_event and min(rate, 1 - rate) * summary.units < 3 * summary.count_sd,
            "residual_limit": None if model.is_event else limit,
            "unnoticed_residuals": solution.unnoticed if self._can_exceed(limit) else 0.0,
        }

    def forecast(self, units: int) -> list[Forecast]:
        """For uncorrelated covariates, equally frequent levels, and events in a quarter of the rows."""
        model = self._model
        units = max(units, 1)
        norms = Norms.choose(model, units, _EVENT_RATE)
        if model.is_event:
            deviation = math.sqrt(_EVENT_RATE * (1 - _EVENT_RATE))
            residual = (1 - _EVENT_RATE) / deviation
        else:
            deviation = 1.0
            residual = _RESIDUAL_NORM
        # The noise's standard error, relative to the sampling error.
        ratio = self.noise_sd(norms.length * residual, model.part(FINAL_SCORE)) / math.sqrt(units)
        ratio *= 1 + _INFORMATION_EFFECT * self.noise_sd(norms.leverage, model.part(FINAL_INFORMATION)) / units
        # Without a dispersion, a row's information is the outcome's variance. With one, it is the inverse of that.
        row_error = deviation if model.family.has_dispersion else 1 / deviation
        error = row_error / math.sqrt(units)
        # The intercept is of interest only if it is alone.
        columns = [column for column in self._design.columns if column.parts] or self._design.columns
        return [self._forecast_column(column, error, ratio) for column in columns]

    def _forecast_column(self, column: Column, error: float, ratio: float) -> Forecast:
        levels = [self._level_count(self._query.variables[at]) for at, _ in column.parts]
        # The difference between two of m equally large groups has 2 m times the variance of the overall mean.
        error *= math.prod(math.sqrt(2 * count) for count in levels if count)
        quantity = f"{self._model.tuning.quantity} of {column.name}"
        if not all(levels):
            quantity += ", per SD"
        if not self._model.is_event:
            quantity += ", in residual SDs"
        return Forecast(quantity, ratio * error, error)

    def _can_exceed(self, limit: float) -> bool:
        """Whether the outcome's range leaves room for residuals well beyond the limit."""
        if self._model.bounds is None:
            return True
        low, high = self._model.bounds
        return high - low > 2 * limit

    def _level_count(self, variable: Variable) -> int:
        """0 for a measurement."""
        if variable in self._design.levels:
            return len(self._design.levels[variable])
        return 2 if len(declared_levels(self.analysis.plan, variable.column)) == 2 else 0

    def _clip(self, frame: Frame) -> Frame:
        """An expression needs no range, because the weights bound each row's influence."""
        names = [name for name in self._query.columns if name in frame.numbers and self.analysis.numeric(name).range]
        return replace(frame, numbers={**frame.numbers, **{name: self.clipped(frame, name) for name in names}})

    def _read(self, frame: Frame) -> tuple[Array, Array]:
        query = self._query
        plan = self.analysis.plan
        frame = self._clip(frame)
        design = self._design.matrix(frame, slice(0, frame.rows))
        if self._model.is_event:
            return design, (frame.codes[query.outcome] == event_code(plan, query)).astype(np.float64)
        return design, base_values(self.analysis, query.response, frame)

    def _describe(self, solution: Fit, spans: Array) -> Result:
        """`spans` has each column's standard deviation given the others, or the distance between its two values."""
        basis = solution.point.basis
        columns = self._design.columns
        terms = [
            {"name": column.name, "term": column.term} | _estimate(solution, row)
            for column, row in zip(columns, basis, strict=True)
        ]
        is_known = np.array([term["estimate"] is not None for term in terms])
        covariance = multiply(multiply(basis, solution.sampling + solution.noise + solution.margin), basis.T)
        covariance = np.where(np.logical_and.outer(is_known, is_known), (covariance + covariance.T) / 2, np.nan)
        result = {
            "terms": terms,
            "references": [[label, level] for label, level in self._design.references.items()],
            "vcov": [list(map(finite, row)) for row in covariance.tolist()],
            "contrasts": [{"name": text} | _estimate(solution, apply(basis.T, each)) for text, each in self._contrasts],
            "possibly_infinite": [
                column.name
                for column, term, row, span in zip(columns, terms, basis, spans, strict=True)
                if self._model.family.is_binary and column.parts and _may_be_infinite(solution, term, row, span)
            ],
            "pulled": [
                term["name"]
                for term, row in zip(terms, basis, strict=True)
                if term["estimate"] is not None and _is_pulled(solution, row)
            ],
        }
        if self._query.anova:
            estimates = apply(basis, solution.point.coefficients)
            labels = np.array([each.term for each in columns])
            chosen = {label: (labels == label) & is_known for label in map(term_label, self._query.terms)}
            result["anova"] = [
                {"term": label, "df": int(at.sum()), "wald": _wald(estimates[at], covariance[np.ix_(at, at)])}
                for label, at in chosen.items()
            ]
        return result


def defined_rows(analysis: Analysis, query: Glm, frame: Frame) -> NDArray[np.bool_]:
    """The rows in which the outcome and every term have a finite value."""
    is_defined = np.ones(frame.rows, np.bool_)
    with np.errstate(all="ignore"):
        for variable in (query.response, *query.variables):
            if variable.transform in ("log", "sqrt") or variable.column in frame.numbers:
                is_defined &= np.isfinite(base_values(analysis, variable, frame))
    return is_defined


def _estimate(solution: Fit, direction: Array) -> Result:
    """A combination of the fit's coefficients, or the reason why it has no estimate."""
    sampling = _variance(direction, solution.sampling)
    noise = _variance(direction, solution.noise + solution.margin)
    swamped = _variance(direction, solution.swamped)
    drift_noise = _variance(direction, solution.drift_noise)
    value = dot(direction, solution.point.coefficients)
    drift = dot(direction, solution.drift)
    variance = sampling + noise
    problem = None
    if not (math.isfinite(value) and 0 < noise <= variance < math.inf and swamped < _SWAMPED_FROM * variance):
        problem = "swamped"
    elif not drift * drift < _DRIFT_MAX * _DRIFT_MAX * drift_noise + sampling / 16:
        problem = "diverging"
    if problem:
        return {"estimate": None, "std_error": None, "noise_std_error": None, "problem": problem}
    return {"estimate": value, "std_error": math.sqrt(variance), "noise_std_error": math.sqrt(noise), "problem": None}


def _variance(direction: Array, covariance: Array) -> float:
    return dot(direction, apply(covariance, direction))


def _is_pulled(solution: Fit, direction: Array) -> bool:
    """Whether the downweighted rows would move an estimate. The threshold allows for testing every coefficient."""
    pull = dot(direction, solution.pull)
    return pull * pull > (7 + 2 * log(len(direction))) * _variance(direction, solution.pull_noise)


def _may_be_infinite(solution: Fit, term: Result, direction: Array, span: float) -> bool:
    """Whether a significant effect may be separation.

    In a group without events, every Newton step is 1 in log odds. If all rows are separated, most lose their weight.
    """
    estimate = term["estimate"]
    if estimate is None or abs(estimate) < 2 * term["std_error"]:
        return False
    step = dot(direction, solution.step)
    noise = math.sqrt(max(_variance(direction, solution.noise), 0))
    return solution.mean_weight < 0.5 or bool((step * math.copysign(1, estimate) + 2 * noise) * span >= 1)


def _wald(estimates: Array, covariance: Array) -> float | None:
    """The chi-square statistic that these coefficients are all 0."""
    if not len(estimates):
        return None
    statistic = chi_square(estimates, covariance)
    return None if statistic is None else finite(statistic)
