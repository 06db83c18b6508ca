"""The eigenvalues of a symmetric matrix, with the same bits on every CPU."""

from dataclasses import dataclass
from functools import cache
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.queries.regression.algebra import Array, multiply

_SWEEPS_MAX: Final = 20
_DIAGONAL: Final = 1e-12
"""A matrix is diagonal once its other entries are this small, relative to the largest."""


@dataclass(frozen=True, slots=True)
class Spectrum:
    """A symmetric matrix as `vectors @ diag(values) @ vectors.T`."""

    values: Array
    vectors: Array

    def matrix(self, values: Array) -> Array:
        """The matrix with the same eigenvectors, and these eigenvalues."""
        return multiply(self.vectors * values, self.vectors.T)


def decompose(matrix: Array) -> Spectrum:
    """Jacobi's method (Golub and Van Loan 2013). Each step rotates disjoint pairs of coordinates at once."""
    size = len(matrix)
    # A rotation of the rows applies to the matrix and to the eigenvectors at once.
    both = np.hstack([matrix, np.eye(size)])
    rest, vectors = np.hsplit(both, [size])
    for _ in range(_SWEEPS_MAX):
        if not np.abs(np.triu(rest, 1)).max() > _DIAGONAL * np.abs(rest).max():
            break
        for first, second in _pairings(size):
            twice = 2 * rest[first, second]
            gap = rest[second, second] - rest[first, first]
            divisor = gap + np.copysign(np.sqrt(gap * gap + twice * twice), gap)
            tangent = (twice / np.where(divisor == 0, np.inf, divisor))[:, None]
            cosine = 1 / np.sqrt(1 + tangent * tangent)
            for rows in (both, rest.T):
                a = rows[first]
                b = rows[second]
                rows[first] = cosine * (a - tangent * b)
                rows[second] = cosine * (b + tangent * a)
    return Spectrum(np.diag(rest).copy(), vectors.T)


@cache
def _pairings(size: int) -> list[tuple[NDArray[np.intp], NDArray[np.intp]]]:
    first, second = np.triu_indices(size, 1)
    # Pairs with the same sum, modulo the size, share no coordinate.
    steps = (first + second) % size
    return [(first[steps == step], second[steps == step]) for step in range(size)]
