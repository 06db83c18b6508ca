"""A fitted model, and the interface of what a query can add to it."""

import math
from dataclasses import dataclass, field
from typing import Protocol

import numpy as np
from numpy.typing import NDArray

from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.objective import Fit, Objective
from node.analytics.queries.regression.sampling import Sampling
from node.analytics.spec.regression import Regression
from node.analytics.sums.procedure import Result, Size, Steps


@dataclass(frozen=True, slots=True)
class Fitted:
    """A fit of the scaled design, with what turns it into R's."""

    objective: Objective
    fit: Fit
    exponent: int = 0
    """The outcome was divided by 2 to this power."""
    variance_factor: float = 1.0
    """The factor of the fit's variances: the dispersion, or a correction of robust ones."""
    dispersion: float | None = None
    """The estimated dispersion of the scaled outcome, if the model has one."""
    summary: Result = field(default_factory=dict)
    """The result's keys for any further parameters, such as variances."""

    @property
    def is_finite(self) -> NDArray[np.bool_]:
        """Which coefficients have an estimate."""
        return self.fit.kept & ~self.fit.infinite & (self.fit.estimates is not None)

    @property
    def shifts(self) -> NDArray[np.intp]:
        """Each coefficient is the fit's, times 2 to this power."""
        design = self.objective.design
        return np.array([self.exponent - design.exponent(column) for column in design.columns], np.intp)

    def terms(self) -> list[Result]:
        """The coefficients with their standard errors."""
        fit = self.fit
        is_finite = self.is_finite
        shifts = self.shifts.tolist()
        errors = None if fit.variances is None else np.sqrt(fit.variances * self.variance_factor)

        def unscaled(values: Array | None, at: int) -> float | None:
            if values is None or not is_finite[at]:
                return None
            return math.ldexp(values[at], shifts[at])

        return [
            {
                "name": column.name,
                "term": column.term,
                "estimate": unscaled(fit.estimates, at),
                "std_error": unscaled(errors, at),
            }
            for at, column in enumerate(self.objective.design.columns)
        ]

    def covariance(self) -> Array:
        """The coefficients' covariance matrix, with NaN for those without an estimate."""
        assert self.fit.covariance is not None
        matrix = np.ldexp(self.fit.covariance * self.variance_factor, np.add.outer(self.shifts, self.shifts))
        return np.where(np.logical_and.outer(self.is_finite, self.is_finite), matrix, np.nan)


class Addition(Protocol):
    """Further results of a model, such as tests. Its steps run only if the fit has estimates."""

    @property
    def sizes(self) -> tuple[Size, ...]:
        """As in `Procedure`."""

    @property
    def sums_max(self) -> int:
        """As in `Procedure`."""

    def steps(self, fitted: Fitted) -> Steps[Result]:
        """The keys to add to the result."""


def variance_factor(query: Regression, sampling: Sampling, dispersion: float | None) -> float:
    """`Fitted.variance_factor`. The dispersion cancels in a sandwich estimate."""
    if sampling.cluster is not None:
        return query.cluster_correction(sampling.clusters)
    if sampling.is_robust or dispersion is None:
        return 1.0
    return dispersion


def finite(value: float) -> float | None:
    """The value as JSON can hold it."""
    return float(value) if math.isfinite(value) else None
