"""Cox regression, stratified by site: each site forms its own risk sets, so no event time leaves it."""

import math
from collections.abc import Iterator
from functools import partial

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError
from node.analytics.queries.near_ties import merge_near_ties
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.anova import wald
from node.analytics.queries.regression.cells import cell_codes
from node.analytics.queries.regression.fitted import Fitted
from node.analytics.queries.regression.glm import GlmProcedure
from node.analytics.queries.regression.model import Census, ModelProcedure
from node.analytics.queries.regression.newton import NullSums, Objective, PointSums, fit
from node.analytics.queries.regression.proportional_hazards import ProportionalHazardsTest
from node.analytics.queries.regression.risk_sets import RiskSets
from node.analytics.queries.regression.sampling import Meat, equal_weights
from node.analytics.spec.formula.levels import event_code
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Cox
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Steps


class CoxProcedure(ModelProcedure):
    """One round of counts, then one for each step of Newton's method."""

    def __init__(self, analysis: Analysis) -> None:
        assert isinstance(analysis.query, Cox)
        self._query = analysis.query
        super().__init__(analysis, self._query, GlmProcedure)
        if self._query.ph_test:
            strata, is_efron = partial(_strata, analysis, self._query), self._query.ties == "efron"
            self._additions.append(ProportionalHazardsTest(analysis, self._parameters_max, strata, is_efron=is_efron))

    def _fit(self, census: Census) -> Steps[Fitted]:
        if not round(census.totals[0]):
            raise AnalyticsError("The cohort has no events. Choose another, or another --event-level.")
        objective = _CoxObjective(self.analysis, self._query, census)
        return Fitted(objective, (yield from fit(objective, is_guarded=self.analysis.is_guarded)))

    def _summarize(self, census: Census, fitted: Fitted) -> Result:
        found = fitted.fit
        result: Result = {
            "events": self._shown_events(census),
            "log_likelihood": None if found.estimates is None else -found.loss / 2,
            "null_log_likelihood": -found.null_loss / 2,
        }
        return result | ({"wald": wald(fitted, found.kept)} if census.sampling.is_robust else {})

    def _valid_rows(self, frame: Frame) -> list[NDArray[np.bool_]]:
        start, stop = _times(self._query, frame)
        return [] if start is None else [start < stop]

    def _requirements(self) -> list[str]:
        query = self._query
        return [] if query.start is None else [f"Surv() needs {query.start} < {query.time}"]

    def _totals(self, frame: Frame, weights: Array) -> tuple[float, float]:
        return float(weights[_is_event(self.analysis, self._query, frame)].sum()), 0.0

    def _events(self, frame: Frame) -> NDArray[np.bool_]:
        events = np.zeros(frame.rows, np.bool_)
        for rows, risk_sets in _strata(self.analysis, self._query, frame, equal_weights(frame)):
            events[rows[risk_sets.compared_events()]] = True
        return events


class _CoxObjective(Objective):
    def __init__(self, analysis: Analysis, query: Cox, census: Census) -> None:
        self._analysis, self._query, self.design, self.sampling = analysis, query, census.design, census.sampling
        # A risk set's weights can add up to less than 1.
        self.loss_min = -math.inf if census.sampling.is_fractional else 0.0

    def at_null(self, frame: Frame, basis: Array) -> NullSums:
        zeros = np.zeros(basis.shape[1])
        sums = self.at_point(frame, basis, zeros, with_meat=False)
        return NullSums(sums.loss, 0.0, sums.score, zeros, sums.information)

    def at_point(self, frame: Frame, basis: Array, point: Array, *, with_meat: bool) -> PointSums:
        design, size = self.design, len(point)
        sums = PointSums(0.0, np.zeros(size), np.zeros((size, size)), np.zeros(0))
        total = squares = 0.0
        meat = Meat(frame, self.sampling.cluster, size) if with_meat else None
        for rows, risk_sets in _strata(self._analysis, self._query, frame, self.sampling.weights(frame)):
            # The baseline hazard absorbs any constant. Subtracting a row makes a constant column exactly zero.
            origin, coefficients = design.matrix(frame, rows[:1]), basis @ point
            predictor = np.concatenate(
                [coefficients @ (design.matrix(frame, rows[chunk]) - origin) for chunk in design.chunks(len(rows))]
            )
            columns = partial(self._columns, frame, rows, basis, origin)
            part = risk_sets.evaluate(
                predictor, columns, design.chunks(len(risk_sets)), efron=self._query.ties == "efron"
            )
            if meat is not None:
                matrix = np.hstack([columns(np.arange(at.start, at.stop)) for at in design.chunks(len(rows))])
                meat.add(rows, risk_sets.score_residuals(predictor, matrix, efron=self._query.ties == "efron"))
            sums.loss += part.loss
            sums.score += part.score
            sums.information += part.information
            risks = np.exp(predictor - predictor.max())
            risks /= risks.mean()
            total, squares = total + len(rows), squares + float(risks @ risks)
        if meat is not None:
            sums.meat = meat.total()
        if total:
            # Strata too small to meet the rule at equal weights are no sign of steered coefficients.
            sums.effective_rows = total * max(total, min(frame.rows, self._analysis.k)) / squares
        return sums

    def _columns(
        self, frame: Frame, rows: NDArray[np.intp], basis: Array, origin: Array, at: NDArray[np.intp]
    ) -> Array:
        return basis.T @ (self.design.matrix(frame, rows[at]) - origin)


def _is_event(analysis: Analysis, query: Cox, frame: Frame) -> NDArray[np.bool_]:
    return np.asarray(frame.codes[query.event] == event_code(analysis.plan, query))


def _times(query: Cox, frame: Frame) -> tuple[Array | None, Array]:
    """The times of entry and exit. Risk sets are within a site, so only its own near ties matter."""
    times = merge_near_ties(np.array([frame.numbers[name] for name in (query.start, query.time) if name is not None]))
    return None if query.start is None else times[0], times[-1]


def _strata(
    analysis: Analysis, query: Cox, frame: Frame, weights: Array
) -> Iterator[tuple[NDArray[np.intp], RiskSets]]:
    """The rows and the risk sets of each stratum that has an event."""
    codes, is_event = cell_codes(analysis, frame, query.strata), _is_event(analysis, query, frame)
    order, (start, stop) = np.argsort(codes, kind="stable"), _times(query, frame)
    for rows in np.split(order, np.flatnonzero(np.diff(codes[order])) + 1):
        if is_event[rows].any():
            yield rows, RiskSets(None if start is None else start[rows], stop[rows], is_event[rows], weights[rows])
