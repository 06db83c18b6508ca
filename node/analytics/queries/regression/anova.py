"""Tests each term as a whole: by Wald's statistic, and by fitting the model without it, as R's `drop1` does."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import ArrayLike, NDArray

from node.analytics.errors import AnalyticsError
from node.analytics.queries.regression.algebra import chi_square
from node.analytics.queries.regression.fitted import Fitted, finite
from node.analytics.queries.regression.newton import fit, rounds_max, sum_sizes
from node.analytics.spec.query import Analysis
from node.analytics.spec.regression import Regression, term_label
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Result, Size, Steps, Sum, Totals
from node.base.messages import Message

REALS_MAX: Final = 100_000
"""In one round of all the smaller fits."""


class Anova:
    """The smaller models share their rounds, so the query takes about twice as long however many there are."""

    def __init__(self, analysis: Analysis, query: Regression, parameters: int) -> None:
        self._is_guarded = analysis.is_guarded
        self._labels = [term_label(term) for term in query.terms]
        # A model has no meaningful smaller version without a term that one of its interactions contains.
        self._droppable = [
            term_label(term)
            for term in query.terms
            if not (query.is_robust or any(set(term) < set(other) for other in query.terms))
        ]
        fits = len(self._droppable)
        null, point = sum_sizes(parameters, is_robust=False)
        self.sizes = (Size(reals=fits * max(null.reals, point.reals), flags=fits * point.flags),)
        self.sums_max = rounds_max(is_guarded=analysis.is_guarded)
        if not query.terms:
            raise AnalyticsError(Message.of("The model has no term to test. Add one, or remove {--anova}."))
        if self.sizes[0].reals > REALS_MAX:
            raise AnalyticsError(
                Message.of(
                    "{--anova} would fit {fits} further models of up to {parameters} parameters, which is too much for "
                    "one query. Remove terms, or fit the model with and without a term, and compare their "
                    "log-likelihoods.",
                    fits=fits,
                    parameters=parameters,
                )
            )

    def steps(self, fitted: Fitted) -> Steps[Result]:
        objective = fitted.objective
        full = fitted.fit
        terms = np.array([column.term for column in objective.design.columns])
        dropped = [] if objective.is_robust else self._droppable
        searches = [fit(objective, is_guarded=self._is_guarded, columns=terms != label) for label in dropped]
        fits = yield from _together(searches)
        smaller = dict(zip(dropped, fits, strict=True))
        tests = []
        for label in self._labels:
            columns = (terms == label) & full.kept
            test = {"term": label, "df": int(columns.sum()), "wald": wald(fitted, columns), "lr": None, "lr_df": None}
            if label in smaller:
                # A column that the term made aliased can take its place.
                test["lr_df"] = df = full.rank - smaller[label].rank
                if df and smaller[label].estimates is not None and fitted.variance_factor:
                    increase = max(smaller[label].loss - full.loss, 0)
                    test["lr"] = finite(objective.likelihood_ratio(increase, full, fitted.variance_factor))
            tests.append(test)
        return {"anova": tests}


def wald(fitted: Fitted, columns: NDArray[np.bool_]) -> float | None:
    """The chi-square statistic that these coefficients are all 0, unless one is infinite or their matrix singular."""
    estimates = fitted.fit.estimates
    covariance = fitted.fit.covariance
    size = int(columns.sum())
    if estimates is None or covariance is None or not size or not fitted.is_finite[columns].all():
        return None
    block = covariance[np.ix_(columns, columns)] * fitted.variance_factor
    statistic = chi_square(estimates[columns], block)
    return None if statistic is None else finite(statistic)


def _together[T](procedures: Sequence[Steps[T]]) -> Steps[list[T]]:
    """Run procedures that sum no counts side by side, with one round for the next sum of each."""
    results: dict[int, T] = {}
    answers: dict[int, Totals | None] = dict.fromkeys(range(len(procedures)))
    while True:
        sums = {}
        for at, answer in answers.items():
            try:
                sums[at] = next(procedures[at]) if answer is None else procedures[at].send(answer)
            except StopIteration as stop:
                results[at] = stop.value
        if not sums:
            return [results[at] for at in sorted(results)]
        totals = yield _joined(list(sums.values()))
        reals = np.split(totals.reals, np.cumsum([each.size.reals for each in sums.values()]))
        flags = np.split(totals.flags, np.cumsum([each.size.flags for each in sums.values()]))
        answers = {at: replace(totals, reals=reals[place], flags=flags[place]) for place, at in enumerate(sums)}


def _joined(sums: Sequence[Sum]) -> Sum:
    def local(frame: Frame) -> tuple[ArrayLike, ArrayLike]:
        parts = [each.local(frame) for each in sums]
        return (), np.concatenate([np.ravel(reals) for _, reals in parts])

    size = Size(reals=sum(each.size.reals for each in sums), flags=sum(each.size.flags for each in sums))
    return Sum(size, local, lambda frame: np.concatenate([np.ravel(each.flags(frame)) for each in sums]))
