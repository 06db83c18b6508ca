"""Private linear and logistic regression: the rounds, the result and the forecast."""

import math
from typing import Final

import numpy as np

from node.analytics.errors import AnalyticsError
from node.analytics.private.procedure import Forecast, PrivateProcedure, Steps
from node.analytics.private.regression.fit import FINAL_SCORE, Fit, Model, Norms, fit
from node.analytics.private.regression.scaling import Scaling, standardize
from node.analytics.queries.regression.algebra import Array, apply, dot, multiply, orthonormalize
from node.analytics.queries.regression.contrasts import parse_contrast
from node.analytics.queries.regression.design import Design, base_values
from node.analytics.queries.regression.fitted import finite
from node.analytics.spec.formula.checks import check_model
from node.analytics.spec.formula.levels import event_code, has_event
from node.analytics.spec.plan import SITE
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Glm, term_label
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result

PARAMETERS_MAX: Final = 50
_SWAMPED_FROM: Final = 0.5
"""An estimate is withheld if this much of its variance comes from directions without information."""
_DRIFT_MAX: Final = 4.0
"""In standard deviations of the noise."""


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
        self._query, self._design, self._scaling = query, Design(analysis, query), Scaling(analysis, query)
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
        is_logistic, share = query.family == "binomial", 1 - self._scaling.share
        self._model = Model(len(names), is_logistic, has_event(plan, query), self._read, share)

    @property
    def lengths(self) -> tuple[int, ...]:
        return (*self._scaling.lengths, *self._model.lengths)

    def steps(self) -> Steps[Result]:
        summary = yield from self._scaling.steps()
        variance = summary.outcome.scale * summary.outcome.scale if self._model.is_event else _VARIANCE
        norms = Norms.choose(self._model.size, summary.units, variance, self.noise_sd(1, 1))
        basis, jumps = standardize(self.analysis, self._query, summary, math.sqrt(norms.leverage))
        found = yield from fit(self._model, summary, norms, basis, jumps, has_intercept=self._query.intercept)
        return self._describe(found) | {"units": summary.units}

    def forecast(self, units: int) -> list[Forecast]:
        return []

    def _read(self, frame: Frame) -> tuple[Array, Array]:
        query, design = self._query, self._design.matrix(frame, slice(0, frame.rows))
        if self._model.is_event:
            return design, (frame.codes[query.outcome] == event_code(self.analysis.plan, query)).astype(np.float64)
        return design, base_values(self.analysis, query.response, frame)

    def _describe(self, found: Fit) -> Result:
        basis, columns = found.point.basis, self._design.columns
        terms = [
            {"name": column.name, "term": column.term} | _estimate(found, row)
            for column, row in zip(columns, basis, strict=True)
        ]
        is_known = np.array([term["estimate"] is not None for term in terms])
        covariance = multiply(multiply(basis, found.sampling + found.noise), basis.T)
        covariance = np.where(np.logical_and.outer(is_known, is_known), (covariance + covariance.T) / 2, np.nan)
        result = {
            "terms": terms,
            "references": [[label, level] for label, level in self._design.references.items()],
            "vcov": [list(map(finite, row)) for row in covariance.tolist()],
            "contrasts": [{"name": text} | _estimate(found, apply(basis.T, each)) for text, each in self._contrasts],
            "mean_weight": finite(found.mean_weight),
        }
        if self._query.anova:
            estimates, labels = apply(basis, found.point.coefficients), np.array([each.term for each in columns])
            chosen = {label: (labels == label) & is_known for label in map(term_label, self._query.terms)}
            result["anova"] = [
                {"term": label, "df": int(at.sum()), "wald": _wald(estimates[at], covariance[np.ix_(at, at)])}
                for label, at in chosen.items()
            ]
        return result


_VARIANCE: Final = 0.2


def _estimate(found: Fit, direction: Array) -> Result:
    """A combination of the fit's coefficients, or the reason why it has no estimate."""
    sampling, noise, swamped, drift_noise = (
        dot(direction, apply(matrix, direction))
        for matrix in (found.sampling, found.noise, found.swamped, found.drift_noise)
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


def _wald(estimates: Array, covariance: Array) -> float | None:
    """The chi-square statistic that these coefficients are all 0."""
    root = orthonormalize(covariance, np.eye(len(estimates)), np.sqrt(np.diag(covariance)))
    whitened = apply(root.transform.T, estimates)
    return finite(dot(whitened, whitened)) if len(estimates) and root.is_resolved and root.kept.all() else None
