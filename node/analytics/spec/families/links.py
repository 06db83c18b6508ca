"""Link functions, which map a model's mean to its linear predictor."""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

from node.analytics.spec.logarithm import log

Array: TypeAlias = NDArray[np.float64]


@dataclass(frozen=True)
class Link(ABC):
    """The methods are `linkfun`, `linkinv` and `mu.eta` of R's `make.link`."""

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
