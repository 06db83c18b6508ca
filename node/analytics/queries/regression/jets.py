"""Arrays with their first and second derivatives: forward-mode automatic differentiation.

All operations are elementwise, so they give the same bits on every CPU.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from node.analytics.queries.regression.algebra import Array, triangle_size
from node.analytics.spec.logarithm import log


@dataclass(frozen=True, slots=True)
class Jet:
    """A function of m parameters at one point. Values broadcast as NumPy's do."""

    value: Array
    first: Array
    """Has one more axis of length m, at the end."""
    second: Array
    """Has two more."""

    @staticmethod
    def constant(value: Array, parameters: int) -> Jet:
        return Jet(value, np.zeros((*value.shape, parameters)), np.zeros((*value.shape, parameters, parameters)))

    @staticmethod
    def packed_size(values: int, parameters: int) -> int:
        """The length of `pack`."""
        return values * (1 + parameters + triangle_size(parameters))

    @staticmethod
    def unpack(totals: Array, parameters: int) -> Jet:
        """The inverse of `pack`, with a flat value."""
        table = totals.reshape(-1, Jet.packed_size(1, parameters))
        value, first, triangle = np.split(table, [1, 1 + parameters], axis=1)
        return Jet(value.ravel(), first, triangle[:, triangle_positions(parameters)])

    def pack(self) -> Array:
        """The vector that the sites sum."""
        rows, columns = np.triu_indices(self.first.shape[-1])
        return np.concatenate([self.value[..., None], self.first, self.second[..., rows, columns]], axis=-1).ravel()

    def __getitem__(self, index: Any) -> Jet:
        return Jet(np.asarray(self.value[index]), self.first[index], self.second[index])

    def __add__(self, other: Jet) -> Jet:
        return Jet(self.value + other.value, self.first + other.first, self.second + other.second)

    def __mul__(self, other: Jet) -> Jet:
        left = self.value[..., None]
        right = other.value[..., None]
        cross = self.first[..., :, None] * other.first[..., None, :]
        second = left[..., None] * other.second + right[..., None] * self.second + (cross + cross.swapaxes(-1, -2))
        return Jet(self.value * other.value, left * other.first + right * self.first, second)

    def __matmul__(self, other: Jet) -> Jet:
        product = self[:, 0, None] * other[None, 0]
        for at in range(1, len(other.value)):
            product += self[:, at, None] * other[None, at]
        return product

    def scaled(self, factor: float) -> Jet:
        return Jet(self.value * factor, self.first * factor, self.second * factor)

    def transposed(self) -> Jet:
        return Jet(self.value.T, self.first.swapaxes(0, 1), self.second.swapaxes(0, 1))

    def log(self) -> Jet:
        """Of a scalar. It is NaN unless that is positive."""
        value = log(float(self.value)) if 0 < self.value < np.inf else np.nan
        inverse = 1 / self.value
        return self._composed(np.asarray(value), inverse, -inverse * inverse)

    def reciprocal(self) -> Jet:
        """Of a scalar."""
        inverse = 1 / self.value
        return self._composed(inverse, -inverse * inverse, 2 * inverse * inverse * inverse)

    def _composed(self, value: Array, slope: Array, curvature: Array) -> Jet:
        """The chain rule, for a function with this value and these derivatives."""
        second = slope * self.second + curvature * np.multiply.outer(self.first, self.first)
        return Jet(np.asarray(value), slope * self.first, second)


def eliminate(matrix: Jet, count: int) -> tuple[Jet, Jet]:
    """The log-determinant of a symmetric matrix's first `count` rows and columns, and their Schur complement."""
    log_determinant = Jet.constant(np.zeros(()), matrix.first.shape[-1])
    for _ in range(count):
        pivot = matrix[0, 0]
        log_determinant += pivot.log()
        multiples = matrix[1:, 0, None] * pivot.reciprocal().scaled(-1)
        matrix = matrix[1:, 1:] + multiples * matrix[None, 0, 1:]
    return log_determinant, matrix


def triangle_positions(size: int) -> NDArray[np.intp]:
    """For each entry of a symmetric matrix, its index in `to_triangle`."""
    positions = np.zeros((size, size), np.intp)
    positions[np.triu_indices(size)] = np.arange(triangle_size(size))
    return np.maximum(positions, positions.T)
