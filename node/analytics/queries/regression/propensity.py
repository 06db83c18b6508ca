"""Inverse-probability weights from a logistic model of the treatment, and the balance of its covariates.

See Austin and Stuart (2015) for the weights and the standardized mean differences.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.errors import AnalyticsError
from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.design import column_values
from node.analytics.queries.regression.fitted import Fitted, finite
from node.analytics.queries.rules import is_small
from node.analytics.spec.formula.levels import event_code, is_factor, level_labels
from node.analytics.spec.plan import SITE
from node.analytics.spec.regression import Glm
from node.analytics.sums.frame import Frame
from node.analytics.sums.procedure import Procedure, Result, Size, Steps, reals

_ARMS: Final = ("control", "treated")
_ARM_SCALARS: Final = 3
_MEANS: Final = tuple(f"{kind}_{arm}" for kind in ("mean", "weighted_mean") for arm in _ARMS)


@dataclass(frozen=True, slots=True)
class _Covariate:
    """A number, or with a level the indicator of that level."""

    label: str
    column: str
    level: int | None = None


@dataclass(frozen=True, slots=True)
class _ArmSums:
    """The totals of `Propensity._sums`. Each array has a row for each arm."""

    rows: Array
    weights: Array
    squared_weights: Array
    values: Array
    """With a column for each covariate."""
    weighted_values: Array

    @staticmethod
    def size(covariates: int) -> int:
        return len(_ARMS) * (_ARM_SCALARS + 2 * covariates)

    @staticmethod
    def unpack(totals: Array) -> _ArmSums:
        scalars, covariates = np.hsplit(totals.reshape(len(_ARMS), -1), [_ARM_SCALARS])
        rows, weights, squared_weights = scalars.T
        values, weighted_values = np.hsplit(covariates, 2)
        return _ArmSums(np.rint(rows), weights, squared_weights, values, weighted_values)


class Propensity:
    """The weights are 1 / p for the treated and 1 / (1 - p) for the others, which estimates the average effect."""

    def __init__(self, procedure: Procedure) -> None:
        """`procedure` is that of the logistic model."""
        self._procedure = procedure
        self._analysis = procedure.analysis
        assert isinstance(self._analysis.query, Glm)
        self._query = self._analysis.query
        self._covariates = list(dict.fromkeys(self._list_covariates()))
        size = len(self._covariates)
        self._groups = len(_ARMS) * (1 + size)
        tally = Size(counts=max(procedure.groups_max, self._groups))
        self.sizes = (*procedure.sizes, tally, Size(reals=_ArmSums.size(size)))
        # Two counts of sites, the means and the variances.
        self.sums_max = procedure.sums_max + 4

    def weights(self, fitted: Fitted, frame: Frame) -> Array:
        """Each row's weight."""
        estimates = fitted.fit.estimates
        assert estimates is not None
        predictor = fitted.objective.design.predictor(estimates, frame)
        odds_against_own_arm = np.exp(np.where(self._is_treated(frame), -predictor, predictor))
        return np.asarray(1 + odds_against_own_arm)

    def describe(self, fitted: Fitted) -> Steps[Result]:
        """The model, each arm's effective sample size (Kish 1965), and the balance before and after weighting."""
        size = len(self._covariates)
        if not (fitted.is_finite.any() and fitted.fit.loss > 1e-6):
            raise AnalyticsError(
                f"{', '.join(fitted.fit.diverging)} determine the treatment, so no weights can make the arms "
                "comparable. Remove such a term from --ipw, or use only the rows in which both treatments occur."
            )
        yield from self._procedure.require_sites(self._groups, self._group_rows)
        totals = yield from reals(_ArmSums.size(size), partial(self._sums, fitted))
        sums = _ArmSums.unpack(totals)
        rows = sums.rows
        means = sums.values / rows[:, None]
        weighted = sums.weighted_values / sums.weights[:, None]
        totals = yield from reals(len(_ARMS) * size, partial(self._deviations, means))
        deviations = totals.reshape(len(_ARMS), -1)
        is_hidden = is_small(rows, self._analysis.printed_min).any()
        groups: list[Result] = [
            {
                "group": arm,
                "rows": None if is_hidden else int(count),
                "effective_rows": None if is_hidden else finite(total * total / square),
            }
            for arm, count, total, square in zip(_ARMS, rows, sums.weights, sums.squared_weights, strict=True)
        ]
        balance = [
            self._balance(covariate, rows, means[:, at], weighted[:, at], deviations[:, at])
            for at, covariate in enumerate(self._covariates)
            if covariate.level is None or np.rint(means[:, at] * rows).any()
        ]
        model = {"terms": fitted.terms(), "diverging": list(fitted.fit.diverging), "groups": groups}
        return {"ipw": model, "balance": balance}

    def _balance(self, covariate: _Covariate, rows: Array, means: Array, weighted: Array, deviations: Array) -> Result:
        """Both differences are divided by the pooled SD before weighting, as `cobalt::bal.tab` does."""
        level = None
        is_hidden = is_small(rows, self._analysis.printed_min).any()
        variances = deviations / (rows - 1)
        if covariate.level is not None:
            levels = self._analysis.levels(covariate.column)
            counts = np.rint(means * rows)
            labels = levels if covariate.column == SITE else level_labels(levels)
            level = labels[covariate.level]
            means = counts / rows
            variances = means * (1 - means)
            is_hidden |= is_small([counts, rows - counts], self._analysis.printed_min).any()
        control_variance, treated_variance = variances
        spread = math.sqrt((control_variance + treated_variance) / 2)
        shown = [None if is_hidden else finite(each) for each in (*means, *weighted)]
        smd = _standardized_difference(means, spread)
        weighted_smd = _standardized_difference(weighted, spread)
        record = {"variable": covariate.label, "level": level, **dict(zip(_MEANS, shown, strict=True))}
        return record | {"smd": smd, "weighted_smd": weighted_smd}

    def _list_covariates(self) -> Iterator[_Covariate]:
        analysis = self._analysis
        for variable in self._query.variables:
            name = variable.column
            levels = 0 if analysis.is_numeric(name) else len(analysis.levels(name))
            if levels == 2:
                yield _Covariate(name, name, 1)
            elif is_factor(analysis.plan, variable):
                yield from (_Covariate(name, name, level) for level in range(levels))
            elif variable.transform == "spline":
                # A spline's column has its argument.
                yield _Covariate(analysis.plan.column(name).expression, name)
            else:
                yield _Covariate(name, name)

    def _is_treated(self, frame: Frame) -> NDArray[np.bool_]:
        return np.asarray(frame.codes[self._query.outcome] == event_code(self._analysis.plan, self._query))

    def _values(self, frame: Frame, rows: NDArray[np.intp]) -> Iterator[Array]:
        for each in self._covariates:
            if each.level is None:
                yield column_values(self._analysis, each.column, frame, rows)
            else:
                yield np.where(frame.codes[each.column][rows] == each.level, 1.0, 0.0)

    def _arms(self, frame: Frame) -> list[NDArray[np.intp]]:
        return [np.flatnonzero(self._is_treated(frame) == arm) for arm in (False, True)]

    def _group_rows(self, frame: Frame) -> list[float]:
        counts: list[float] = []
        for rows in self._arms(frame):
            pairs = zip(self._covariates, self._values(frame, rows), strict=True)
            counts += [len(rows), *(0 if each.level is None else values.sum() for each, values in pairs)]
        return counts

    def _sums(self, fitted: Fitted, frame: Frame) -> list[float]:
        sums: list[float] = []
        weights = self.weights(fitted, frame)
        for rows in self._arms(frame):
            own = weights[rows]
            sums += [len(rows), own.sum(), float(own @ own)]
            sums += [values.sum() for values in self._values(frame, rows)]
            sums += [float(values @ own) for values in self._values(frame, rows)]
        return sums

    def _deviations(self, means: Array, frame: Frame) -> list[float]:
        return [
            np.square(values - mean).sum()
            for rows, own in zip(self._arms(frame), means, strict=True)
            for values, mean in zip(self._values(frame, rows), own, strict=True)
        ]


def _standardized_difference(means: Array, spread: float) -> float | None:
    control, treated = means
    return finite((treated - control) / spread) if spread else None
