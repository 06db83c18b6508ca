"""What a GLM family declares. The fitting code and the reports use only this interface.

The formulas are those of McCullagh and Nelder (1989), Generalized Linear Models, chapter 2. Releases must compute equal
states, so a released family keeps the order of its floating-point operations.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar

from node.analytics.spec.families.links import Array, Link
from node.base.extras import optional_imports

with optional_imports("numpy"):
    import numpy as np
    from numpy.typing import NDArray


@dataclass(frozen=True, slots=True)
class Labels:
    """How messages and reports describe a family. Saved pages contain these texts, so released ones never change."""

    title: str
    ratio: str | None = None
    """The name of an exponentiated coefficient, or None if that has no meaning."""
    binary_ratio: str | None = None
    """Replaces `ratio` if the outcome has two values, and the model has no offset."""
    divergence: str = ""
    """A sentence on what makes a coefficient infinite."""
    known_as: str = ""
    """The model's usual name, if users might not recognize the family's."""


@dataclass(frozen=True, slots=True)
class Requirement:
    """A condition on each row's outcome."""

    text: str
    """Such as "a Poisson model needs visits >= 0"."""
    valid_rows: Callable[[Array], NDArray[np.bool_]]


@dataclass(frozen=True, slots=True)
class WorkingValues:
    """What some rows add to a step of Fisher scoring. All three include the rows' prior weights."""

    deviance: float
    residuals: Array
    """r in the score X' r."""
    weights: Array
    """w in the expected information X' diag(w) X."""


@dataclass(frozen=True, slots=True)
class FitStatistics:
    """The pooled values from which a family computes its AIC."""

    deviance: float
    likelihood_constant: float
    """The sum of `Family.likelihood_constant`."""
    rank: int
    rows: int
    """Those with a positive weight."""
    log_weights: float
    """The sum of the logarithms of their weights."""
    has_fractional_weights: bool
    total_weight: float


@dataclass(frozen=True)
class Family(ABC):
    """The distribution of an outcome, with a link. Two families are equal if their classes and links are."""

    link: Link

    name: ClassVar[str]
    """The value of `--family`."""
    labels: ClassVar[Labels]
    mean_range: ClassVar[tuple[float, float]]
    """The open interval of valid means."""
    has_dispersion: ClassVar[bool]
    """Whether the dispersion is estimated. Otherwise it is 1."""
    has_theta: ClassVar[bool] = False
    """Whether the variance has the negative binomial's parameter, which is estimated before the fit."""
    is_binary: ClassVar[bool] = False
    """Whether the outcome must be an event, which counts as 1."""
    is_count: ClassVar[bool] = False
    outcome_transforms: ClassVar[tuple[str, ...]] = ("none",)
    """The values of `Variable.transform` that the outcome may have."""

    @property
    def is_linear(self) -> bool:
        """Whether the fit is least squares: one step solves it, and its coefficients scale with the outcome."""
        return False

    @property
    def takes_exposure(self) -> bool:
        """Whether a model may have an offset. Its null model's rate must be the total outcome per total exposure."""
        return False

    @property
    def boundaries(self) -> tuple[float, ...]:
        """The finite ends of `mean_range`. A group whose outcomes all equal one of them has no estimate."""
        return tuple(filter(math.isfinite, self.mean_range))

    @property
    def has_empty_model(self) -> bool:
        """Whether a predictor of 0 gives a valid mean. With an inverse link, for example, it does not."""
        low, high = self.mean_range
        with np.errstate(all="ignore"):
            (mean,) = self.link.inverse(np.zeros(1))
        return bool(low < mean < high)

    @abstractmethod
    def variance(self, means: Array) -> Array:
        """The variance function: each outcome's variance at a dispersion of 1."""

    @abstractmethod
    def unit_deviance(self, response: Array, means: Array) -> Array:
        """Each row's deviance at a weight of 1."""

    @abstractmethod
    def aic(self, fit: FitStatistics) -> float | None:
        """R's `AIC`, or None without a likelihood. It enters the state, so it must give the same bits on every CPU."""

    def requirements(self, outcome: str, *, is_robust: bool) -> list[Requirement]:
        """What the values of the column `outcome` must satisfy."""
        return []

    def likelihood_constant(self, response: Array, weights: Array) -> float:
        """A sum over rows that `aic` needs, and that doesn't depend on the coefficients."""
        return 0.0

    def working_values(self, response: Array, predictor: Array, weights: Array) -> WorkingValues:
        """As in R's `glm.fit`.

        A family may override this for its canonical link, where slope and variance cancel. It must then check its
        class as well as its link, because a subclass can have another variance.
        """
        means = self.link.inverse(predictor)
        used = self._contributing_rows(response, means, weights)
        slopes = self.link.inverse_derivative(predictor[used])
        factors = weights[used] * slopes / self.variance(means[used])
        residuals = np.zeros(len(response))
        residuals[used] = factors * (response[used] - means[used])
        working_weights = np.zeros(len(response))
        working_weights[used] = factors * slopes
        deviance = float(weights[used] @ self.unit_deviance(response[used], means[used]))
        if (self.variance(means[used]) < 0).any() or (means[used] < self.mean_range[0]).any():
            deviance = math.inf  # The link gave a mean that is impossible, such as a probability above 1.
        return WorkingValues(deviance, residuals, working_weights)

    def pearson_chi_square(self, response: Array, predictor: Array, weights: Array) -> float:
        """The sum of the squared Pearson residuals."""
        means = self.link.inverse(predictor)
        used = self._contributing_rows(response, means, weights)
        return float(weights[used] @ (np.square(response[used] - means[used]) / self.variance(means[used])))

    def likelihood_ratio(self, increase: float, *, deviance: float, dispersion: float, rows: int) -> float:
        """The chi-square of R's `drop1`, for a term without which the model's deviance is larger by `increase`."""
        return increase / dispersion

    def _contributing_rows(self, response: Array, means: Array, weights: Array) -> NDArray[np.bool_]:
        """Those with a weight, except where the mean has rounded to an outcome on a boundary.

        There the formulas give 0/0, and their limit is 0. R's links clamp the mean instead.
        """
        is_at_limit = (means == response) & np.isin(response, self.boundaries)
        return np.asarray((weights > 0) & ~is_at_limit)
