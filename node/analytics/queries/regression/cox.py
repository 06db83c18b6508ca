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
from node.analytics.queries.regression.cells import CoxCells, cell_codes
from node.analytics.queries.regression.concordance import Concordance, FollowUp
from node.analytics.queries.regression.counts import Census, OutcomeTotals
from node.analytics.queries.regression.domain import Constraint
from node.analytics.queries.regression.fitted import Fitted, variance_factor
from node.analytics.queries.regression.glm import GlmProcedure
from node.analytics.queries.regression.model import ModelProcedure
from node.analytics.queries.regression.newton import fit
from node.analytics.queries.regression.objective import NullSums, Objective, PointSums
from node.analytics.queries.regression.proportional_hazards import ProportionalHazardsTest
from node.analytics.queries.regression.risk_sets import RiskSets
from node.analytics.queries.regression.sampling import Meat, equal_weights
from node.analytics.queries.rules import in_condition, restriction
from node.analytics.spec.formula.levels import event_code
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Cox
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Steps
from node.base.messages import Message


class CoxProcedure(ModelProcedure):
    """One round of counts, then one for each step of Newton's method."""

    def __init__(self, analysis: Analysis) -> None:
        assert isinstance(analysis.query, Cox)
        self._query = analysis.query
        super().__init__(analysis, self._query, GlmProcedure, CoxCells(self._query))
        if self._query.ph_test:
            strata = partial(_strata, analysis, self._query)
            is_efron = self._query.ties == "efron"
            self._additions.append(ProportionalHazardsTest(analysis, self._parameters_max, strata, is_efron=is_efron))
        if self._query.concordance:
            self._additions.append(Concordance(self._follow_up))

    def _follow_up(self, frame: Frame) -> FollowUp:
        start, stop = _times(self._query, frame)
        strata = (rows for rows, _ in _strata(self.analysis, self._query, frame, equal_weights(frame)))
        return FollowUp(start, stop, _is_event(self.analysis, self._query, frame), strata)

    def _check_options(self) -> None:
        super()._check_options()
        if self._query.robust:
            reason = "the cell rules do not cover the sums of its residuals"
            self.analysis.require_exact(Message.of("{--robust} in a Cox model"), reason)

    def _fit(self, census: Census) -> Steps[Fitted]:
        if not round(census.totals.outcome):
            raise AnalyticsError("The cohort has no events. Choose another, or another --event-level.")
        objective = _CoxObjective(self.analysis, self._query, census)
        solution = yield from fit(objective, is_guarded=self.analysis.is_guarded)
        return Fitted(objective, solution, variance_factor=variance_factor(self._query, census.sampling, None))

    def _summarize(self, census: Census, fitted: Fitted) -> Result:
        solution = fitted.fit
        result: Result = {
            "events": self._shown_events(census),
            "log_likelihood": None if solution.estimates is None else -solution.loss / 2,
            "null_log_likelihood": -solution.null_loss / 2,
        }
        if census.sampling.is_robust:
            # The likelihood ratio test assumes independent rows, so reports need this one.
            result["wald"] = wald(fitted, solution.kept)
        return result

    def _constraints(self) -> list[Constraint]:
        query = self._query
        if query.start is None:
            return []

        def enters_before_exit(frame: Frame) -> NDArray[np.bool_]:
            start, stop = _times(query, frame)
            assert start is not None
            return start < stop

        condition = f"{in_condition(query.start)} < {in_condition(query.time)}"
        remedy = restriction(self.analysis, query.start, [condition])
        return [Constraint(f"Surv() needs {query.start} < {query.time}", enters_before_exit, remedy)]

    def _totals(self, frame: Frame, weights: Array) -> OutcomeTotals:
        is_event = _is_event(self.analysis, self._query, frame)
        return OutcomeTotals(outcome=float(weights[is_event].sum()), exposure=0.0)

    def _events(self, frame: Frame) -> NDArray[np.bool_]:
        events = np.zeros(frame.rows, np.bool_)
        for rows, risk_sets in _strata(self.analysis, self._query, frame, equal_weights(frame)):
            events[rows[risk_sets.compared_events()]] = True
        return events


class _CoxObjective(Objective):
    """-2 times the logarithm of the partial likelihood (Cox 1972), summed over the strata."""

    def __init__(self, analysis: Analysis, query: Cox, census: Census) -> None:
        self._analysis = analysis
        self._query = query
        self.design = census.design
        self.sampling = census.sampling
        # A risk set's weights can add up to less than 1.
        self.loss_min = -math.inf if census.sampling.is_fractional else 0.0

    def at_null(self, frame: Frame, basis: Array) -> NullSums:
        zeros = np.zeros(basis.shape[1])
        sums = self.at_point(frame, basis, zeros, with_meat=False)
        return NullSums(sums.loss, constant=0.0, score=sums.score, predictor=zeros, information=sums.information)

    def at_point(self, frame: Frame, basis: Array, point: Array, *, with_meat: bool) -> PointSums:
        design = self.design
        size = len(point)
        sums = PointSums(0.0, np.zeros(size), np.zeros((size, size)), np.zeros(0))
        is_efron = self._query.ties == "efron"
        total = squares = 0.0
        meat = Meat(frame, self.sampling.cluster, size) if with_meat else None
        for rows, risk_sets in _strata(self._analysis, self._query, frame, self.sampling.weights(frame)):
            # The baseline hazard absorbs any constant. Subtracting a row makes a constant column exactly zero.
            origin = design.matrix(frame, rows[:1])
            coefficients = basis @ point
            predictor = np.concatenate(
                [coefficients @ (design.matrix(frame, rows[chunk]) - origin) for chunk in design.chunks(len(rows))]
            )
            columns = partial(self._columns, frame, rows, basis, origin)
            part = risk_sets.evaluate(predictor, columns, design.chunks(len(risk_sets)), efron=is_efron)
            if meat is not None:
                matrix = np.hstack([columns(np.arange(at.start, at.stop)) for at in design.chunks(len(rows))])
                meat.add(rows, risk_sets.score_residuals(predictor, matrix, efron=is_efron))
            sums.loss += part.loss
            sums.score += part.score
            sums.information += part.information
            risks = np.exp(predictor - predictor.max())
            risks /= risks.mean()
            total += len(rows)
            squares += float(risks @ risks)
        if meat is not None:
            sums.meat = meat.total()
        if total:
            # Strata too small to meet the rule at equal weights are no sign of steered coefficients.
            sums.effective_rows = total * max(total, min(frame.rows, self._analysis.k)) / squares
        return sums

    def _columns(
        self, frame: Frame, rows: NDArray[np.intp], basis: Array, origin: Array, at: NDArray[np.intp]
    ) -> Array:
        return np.asarray(basis.T @ (self.design.matrix(frame, rows[at]) - origin))


def _is_event(analysis: Analysis, query: Cox, frame: Frame) -> NDArray[np.bool_]:
    return np.asarray(frame.codes[query.event] == event_code(analysis.plan, query))


def _times(query: Cox, frame: Frame) -> tuple[Array | None, Array]:
    """The times of entry and exit. Risk sets are within a site, so only its own near ties matter."""
    if query.start is None:
        (stop,) = merge_near_ties(np.array([frame.numbers[query.time]]))
        return None, stop
    start, stop = merge_near_ties(np.array([frame.numbers[query.start], frame.numbers[query.time]]))
    return start, stop


def _strata(
    analysis: Analysis, query: Cox, frame: Frame, weights: Array
) -> Iterator[tuple[NDArray[np.intp], RiskSets]]:
    """The rows and the risk sets of each stratum that has an event."""
    codes = cell_codes(analysis, frame, query.strata)
    is_event = _is_event(analysis, query, frame)
    order = np.argsort(codes, kind="stable")
    start, stop = _times(query, frame)
    boundaries = np.flatnonzero(np.diff(codes[order])) + 1
    for rows in np.split(order, boundaries):
        if is_event[rows].any():
            entries = None if start is None else start[rows]
            yield rows, RiskSets(entries, stop[rows], is_event[rows], weights[rows])
