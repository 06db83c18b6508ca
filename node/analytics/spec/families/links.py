"""Link functions, which map a model's mean to its linear predictor."""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import Final, TypeAlias

from node.analytics.spec.logarithm import log
from node.analytics.spec.special import normal_quantile
from node.base.extras import optional_imports

with optional_imports("numpy"):
    import numpy as np
    from numpy.typing import NDArray

Array: TypeAlias = NDArray[np.float64]

_PROBIT_MAX: Final = 8.125


@dataclass(frozen=True)
class Link(ABC):
    """The methods are `linkfun`, `linkinv` and `mu.eta` of R's `make.link`."""

    @property
    def name(self) -> str:
        """R's name, and the value of `--link`."""
        return type(self).__name__.lower()

    @abstractmethod
    def __call__(self, mean: float) -> float:
        """The predictor of a pooled mean. All members compute it, so it must give the same bits on every CPU."""

    @abstractmethod
    def inverse(self, predictor: Array) -> Array:
        """Each row's mean."""

    @abstractmethod
    def inverse_derivative(self, predictor: Array) -> Array:
        """The derivative of each row's mean with respect to its predictor."""


class Identity(Link):
    """Coefficients are differences of means."""

    def __call__(self, mean: float) -> float:
        return mean

    def inverse(self, predictor: Array) -> Array:
        return predictor

    def inverse_derivative(self, predictor: Array) -> Array:
        return np.ones_like(predictor)


class Log(Link):
    """Coefficients are the logarithms of ratios of means."""

    def __call__(self, mean: float) -> float:
        return log(mean)

    def inverse(self, predictor: Array) -> Array:
        return np.exp(predictor)

    def inverse_derivative(self, predictor: Array) -> Array:
        return np.exp(predictor)


class Logit(Link):
    """Coefficients are log odds ratios."""

    def __call__(self, mean: float) -> float:
        return log(mean / (1 - mean))

    def inverse(self, predictor: Array) -> Array:
        return 1 / (1 + np.exp(-predictor))

    def inverse_derivative(self, predictor: Array) -> Array:
        return self.inverse(predictor) * self.inverse(-predictor)


class Probit(Link):
    """Coefficients are differences of a latent standard normal variable."""

    def __call__(self, mean: float) -> float:
        return normal_quantile(mean)

    def inverse(self, predictor: Array) -> Array:
        from scipy import special  # slow to import

        # As in R, an outlier's probability doesn't round to 1.
        return np.asarray(special.ndtr(np.clip(predictor, -_PROBIT_MAX, _PROBIT_MAX)))

    def inverse_derivative(self, predictor: Array) -> Array:
        return np.asarray(np.exp(-predictor * predictor / 2) / np.sqrt(2 * np.pi))


class Inverse(Link):
    """Coefficients are differences of the means' reciprocals."""

    def __call__(self, mean: float) -> float:
        return 1 / mean

    def inverse(self, predictor: Array) -> Array:
        return 1 / predictor

    def inverse_derivative(self, predictor: Array) -> Array:
        return -1 / (predictor * predictor)
