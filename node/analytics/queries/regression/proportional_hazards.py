"""The score test of proportional hazards (Grambsch and Therneau 1994), as in R's `cox.zph(transform = "log")`.

It asks whether adding a term's products with log(time) would improve the fit. That takes one more sum at the
estimates: the score and the information, with each event weighted by a power of its log(time).
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

from node.analytics.queries.regression.algebra import (
    Array,
    chi_square,
    from_triangle,
    to_triangle,
    triangle_size,
)
from node.analytics.queries.regression.design import Design
from node.analytics.queries.regression.fitted import Fitted
from node.analytics.queries.regression.risk_sets import RiskSets
from node.analytics.spec.query import Analysis
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Steps, Sum
from node.base.messages import Message

GLOBAL: Final = "GLOBAL"
_POWERS: Final = 3
"""The sums weight each event by 1, by log(time) and by its square."""
_VANISHED: Final = 1e-5
"""The most information, per unit of weight, that the search leaves in a direction in which it goes to infinity."""

Strata: TypeAlias = Callable[[Frame, Array], Iterable[tuple[NDArray[np.intp], RiskSets]]]
"""Given a site's rows and their weights: the rows and the risk sets of each stratum that has an event."""


class ProportionalHazardsTest:
    """Adds `ph_test`: a record for each term and one for all, or None if an event's time has no logarithm."""

    sums_max = 1

    def __init__(self, analysis: Analysis, parameters_max: int, strata: Strata, *, is_efron: bool) -> None:
        analysis.require_exact(
            Message.option("--ph-test"), "its sums weight each event by its time, which no rule limits"
        )
        self.sizes = (_size(parameters_max),)
        self._strata = strata
        self._is_efron = is_efron

    def steps(self, fitted: Fitted) -> Steps[Result]:
        def has_early_event(frame: Frame) -> list[bool]:
            strata = self._strata(frame, fitted.objective.sampling.weights(frame))
            return [any(risk_sets.event_times.min() <= 0 for _, risk_sets in strata)]

        columns = fitted.objective.design.columns
        terms = [columns[at].term for at in np.flatnonzero(fitted.fit.kept)]
        if not (size := len(terms)):
            return {"ph_test": []}
        totals = yield Sum(_size(size), lambda frame: ((), self._sums(fitted, frame)), has_early_event)
        (lacks_logarithm,) = totals.flags
        if lacks_logarithm:
            return {"ph_test": None}
        scores, triangles = np.hsplit(totals.reals.reshape(_POWERS, -1), [size])
        plain, mixed, timed = (from_triangle(each, size) for each in triangles)
        plain_score, timed_score, _ = scores
        # The extended model has the columns, and then their products with log(time).
        score = np.concatenate([plain_score, timed_score])
        information = np.block([[plain, mixed], [mixed, timed]])
        added = [(term, [at for at in range(size) if terms[at] == term]) for term in dict.fromkeys(terms)]
        records = []
        every = _informative(fitted, plain, range(size))
        for term, candidates in (*added, (GLOBAL, every)):
            own = _informative(fitted, plain, candidates)
            used = [*every, *(size + at for at in own)]
            # The information is singular if all events that a column affects are at one time.
            statistic = chi_square(score[used], information[np.ix_(used, used)]) if own else None
            records.append({"term": term, "chi_square": statistic, "df": len(own)})
        return {"ph_test": records}

    def _sums(self, fitted: Fitted, frame: Frame) -> Array:
        objective = fitted.objective
        estimates = fitted.fit.estimates
        used = fitted.fit.kept
        assert estimates is not None
        design = objective.design
        total = np.zeros(_size(fitted.fit.rank).reals).reshape(_POWERS, -1)
        for rows, risk_sets in self._strata(frame, objective.sampling.weights(frame)):
            predictor = np.concatenate([estimates @ design.matrix(frame, rows[at]) for at in design.chunks(len(rows))])
            columns = partial(_columns, design, frame, rows, used)
            logs = np.log(np.where(risk_sets.event_times > 0, risk_sets.event_times, 1))
            for power, sums in enumerate(total):
                chunks = design.chunks(len(risk_sets))
                part = risk_sets.evaluate(predictor, columns, chunks, efron=self._is_efron, scales=logs**power)
                sums += np.append(part.score, to_triangle(part.information))
        return total


def _size(parameters: int) -> Size:
    return Size(reals=_POWERS * (parameters + triangle_size(parameters)), flags=1)


def _informative(fitted: Fitted, information: Array, columns: Iterable[int]) -> list[int]:
    """All finite columns, and as many infinite ones as have finite contrasts, such as levels of the same factor."""
    is_infinite = fitted.fit.infinite[fitted.fit.kept].tolist()
    kept = []
    for at in sorted(columns, key=is_infinite.__getitem__):
        pivot = information[at, at]
        if pivot > _VANISHED * fitted.objective.sampling.mean_weight:
            information = information - np.multiply.outer(information[at] / pivot, information[at])
        elif is_infinite[at]:
            continue
        kept.append(at)
    return kept


def _columns(
    design: Design, frame: Frame, rows: NDArray[np.intp], used: NDArray[np.bool_], at: NDArray[np.intp]
) -> Array:
    """The baseline hazard absorbs any constant. Subtracting a row keeps digits."""
    return (design.matrix(frame, rows[at]) - design.matrix(frame, rows[:1]))[used]
