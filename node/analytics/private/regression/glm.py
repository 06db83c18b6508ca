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
from node.analytics.queries.regression.algebra import Array, apply, dot, multiply, orthonormalize, row_sums
from node.analytics.queries.regression.contrasts import parse_contrast
from node.analytics.queries.regression.design import Design, base_values
from node.analytics.queries.regression.fitted import finite
from node.analytics.spec.formula.checks import check_model
from node.analytics.spec.formula.levels import declared_levels, event_code
from node.analytics.spec.logarithm import log
from node.analytics.spec.plan import SITE
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Glm, Variable, term_label
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result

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
        query, plan = analysis.query, analysis.plan
        assert isinstance(query, Glm)
        check_model(query, plan)
        if SITE in query.references and query.references[SITE] not in analysis.sites:
            sites = ", ".join(analysis.sites)
            raise AnalyticsError(f"There is no site {query.references[SITE]}. Choose from: {sites}.")
        self._query, self._design = query, Design(analysis, query)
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
            raise AnalyticsError("The model has no term to test. Add one, or remove --anova.")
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
        model, summary = self._model, (yield from self._scaling.steps())
        rate = summary.outcome.centre
        norms = Norms.choose(model, summary.units, rate)
        basis, jumps = standardize(self.analysis, self._query, summary, math.sqrt(JUMP_SQUARED_MAX * norms.leverage))
        found = yield from fit(model, summary, norms, basis, jumps)
        deviations = 1 / np.sqrt(row_sums(np.square(found.point.basis)))
        limit = found.point.score_norm / math.sqrt(model.size)
        return self._describe(found, np.where(jumps > 0, jumps / np.diag(basis), deviations)) | {
            "units": summary.units,
            "mean_weight": finite(found.mean_weight),
            "is_outcome_rare": model.is_event and min(rate, 1 - rate) * summary.units < 3 * summary.count_sd,
            "residual_limit": None if model.is_event else limit,
            "unnoticed_residuals": found.unnoticed if self._can_exceed(limit) else 0.0,
        }

    def forecast(self, units: int) -> list[Forecast]:
        """For uncorrelated covariates, equally frequent levels, and events in a quarter of the rows."""
        model, units = self._model, max(units, 1)
        norms = Norms.choose(model, units, _EVENT_RATE)
        deviation = math.sqrt(_EVENT_RATE * (1 - _EVENT_RATE)) if model.is_event else 1
        norm = norms.length * ((1 - _EVENT_RATE) / deviation if model.is_event else _RESIDUAL_NORM)
        ratio = self.noise_sd(norm, model.part(FINAL_SCORE)) / math.sqrt(units)
        ratio *= 1 + _INFORMATION_EFFECT * self.noise_sd(norms.leverage, model.part(FINAL_INFORMATION)) / units
        error = (deviation if model.family.has_dispersion else 1 / deviation) / math.sqrt(units)
        rows = []
        for column in self._design.columns[self._query.intercept and bool(self._query.terms) :]:
            levels = [self._level_count(self._query.variables[at]) for at, _ in column.parts]
            own = error * math.prod(math.sqrt(2 * each) for each in levels if each)
            quantity = f"{model.tuning.quantity} of {column.name}"
            units_of = ["per SD"] * (not all(levels)) + ["in residual SDs"] * (not model.is_event)
            rows.append(Forecast(", ".join([quantity, *units_of]), ratio * own, own))
        return rows

    def _can_exceed(self, limit: float) -> bool:
        """Whether the outcome's range leaves room for residuals well beyond the limit."""
        bounds = self._model.bounds
        return bounds is None or bounds[1] - bounds[0] > 2 * limit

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
        query, plan, frame = self._query, self.analysis.plan, self._clip(frame)
        design = self._design.matrix(frame, slice(0, frame.rows))
        if self._model.is_event:
            return design, (frame.codes[query.outcome] == event_code(plan, query)).astype(np.float64)
        return design, base_values(self.analysis, query.response, frame)

    def _describe(self, found: Fit, spans: Array) -> Result:
        """`spans` has each column's standard deviation given the others, or the distance between its two values."""
        basis, columns = found.point.basis, self._design.columns
        terms = [
            {"name": column.name, "term": column.term} | _estimate(found, row)
            for column, row in zip(columns, basis, strict=True)
        ]
        is_known = np.array([term["estimate"] is not None for term in terms])
        covariance = multiply(multiply(basis, found.sampling + found.noise + found.margin), basis.T)
        covariance = np.where(np.logical_and.outer(is_known, is_known), (covariance + covariance.T) / 2, np.nan)
        result = {
            "terms": terms,
            "references": [[label, level] for label, level in self._design.references.items()],
            "vcov": [list(map(finite, row)) for row in covariance.tolist()],
            "contrasts": [{"name": text} | _estimate(found, apply(basis.T, each)) for text, each in self._contrasts],
            "possibly_infinite": [
                column.name
                for column, term, row, span in zip(columns, terms, basis, spans, strict=True)
                if self._model.family.is_binary and column.parts and _may_be_infinite(found, term, row, span)
            ],
            "pulled": [
                term["name"]
                for term, row in zip(terms, basis, strict=True)
                if term["estimate"] is not None and _is_pulled(found, row)
            ],
        }
        if self._query.anova:
            estimates, labels = apply(basis, found.point.coefficients), np.array([each.term for each in columns])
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


def _estimate(found: Fit, direction: Array) -> Result:
    """A combination of the fit's coefficients, or the reason why it has no estimate."""
    sampling, noise, swamped, drift_noise = (
        _variance(direction, matrix)
        for matrix in (found.sampling, found.noise + found.margin, found.swamped, found.drift_noise)
    )
    value, drift, variance = dot(direction, found.point.coefficients), dot(direction, found.drift), sampling + noise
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


def _is_pulled(found: Fit, direction: Array) -> bool:
    """Whether the downweighted rows would move an estimate. The threshold allows for testing every coefficient."""
    pull = dot(direction, found.pull)
    return pull * pull > (7 + 2 * log(len(direction))) * _variance(direction, found.pull_noise)


def _may_be_infinite(found: Fit, term: Result, direction: Array, span: float) -> bool:
    """Whether a significant effect may be separation.

    In a group without events, every Newton step is 1 in log odds. If all rows are separated, most lose their weight.
    """
    estimate = term["estimate"]
    if estimate is None or abs(estimate) < 2 * term["std_error"]:
        return False
    step, noise = dot(direction, found.step), math.sqrt(max(_variance(direction, found.noise), 0))
    return found.mean_weight < 0.5 or bool((step * math.copysign(1, estimate) + 2 * noise) * span >= 1)


def _wald(estimates: Array, covariance: Array) -> float | None:
    """The chi-square statistic that these coefficients are all 0."""
    root = orthonormalize(covariance, np.eye(len(estimates)), np.sqrt(np.diag(covariance)))
    whitened = apply(root.transform.T, estimates)
    return finite(dot(whitened, whitened)) if len(estimates) and root.is_resolved and root.kept.all() else None
