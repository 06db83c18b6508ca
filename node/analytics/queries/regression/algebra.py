"""Linear algebra that gives the same bits on every CPU, which BLAS and LAPACK don't."""

import math
from dataclasses import dataclass
from typing import Final, TypeAlias

import numpy as np
from numpy.typing import NDArray

Array: TypeAlias = NDArray[np.float64]

_SUM_ERROR: Final = 1e-14
"""A bound on the relative rounding error of a Gram matrix."""
_RESOLVED: Final = 1e-11
"""A smaller pivot, relative to the terms that cancelled in it, has too few correct digits to divide by."""
_ALIASED: Final = 1e-12
"""A column is a combination of earlier ones if its residual's norm is this small, relative to what cancelled."""


@dataclass(frozen=True, slots=True)
class Orthogonalized:
    """The outcome of `orthonormalize`."""

    transform: Array
    """U, such that U' G U is the identity, apart from unresolved columns. Aliased columns are left out."""
    kept: NDArray[np.bool_]
    is_resolved: bool
    """If False, sum the Gram matrix of the transformed columns, which has more correct digits, and repeat."""

    @property
    def has_full_rank(self) -> bool:
        """Whether U U' is the inverse of G."""
        return self.is_resolved and bool(self.kept.all())


def orthonormalize(gram: Array, basis: Array, norms: Array) -> Orthogonalized:
    """Gram-Schmidt in column order, so that the later of two aliased columns is dropped, as in R.

    `gram` belongs to the columns X @ `basis`, and `norms` to the columns of X.
    """
    size = len(gram)
    rest = gram.copy()
    lengths = np.sqrt(np.abs(np.diag(gram)))
    # Each column operation applies to U and to `basis` @ U at once.
    both = np.vstack([np.eye(size), basis])
    transform, transformed_basis = np.vsplit(both, [size])
    kept = np.ones(size, np.bool_)
    is_resolved = True
    for k in range(size):
        pivot = float(rest[k, k])
        cancelled = dot(np.abs(transform[:, k]), lengths)
        original = dot(np.abs(transformed_basis[:, k]), norms)
        if math.sqrt(max(pivot, 0) + _SUM_ERROR * cancelled * cancelled) <= _ALIASED * original:
            kept[k] = False
        elif not pivot > _RESOLVED * cancelled * cancelled:
            is_resolved = False
        else:
            root = math.sqrt(pivot)
            row = rest[k, k + 1 :] / root
            both[:, k] /= root
            both[:, k + 1 :] -= np.multiply.outer(both[:, k], row)
            rest[k + 1 :, k + 1 :] -= np.multiply.outer(row, row)
    return Orthogonalized(transform[:, kept], kept, is_resolved)


def chi_square(vector: Array, covariance: Array) -> float | None:
    """v' inverse(C) v, the form of Wald and score statistics. None if the matrix is singular."""
    deviations = np.sqrt(np.abs(np.diag(covariance)))
    root = orthonormalize(covariance, np.eye(len(vector)), deviations)
    if not root.has_full_rank:
        return None
    whitened = apply(root.transform.T, vector)
    return dot(whitened, whitened)


def dot(left: Array, right: Array) -> float:
    """The inner product."""
    return math.fsum((left * right).tolist())


def apply(matrix: Array, vector: Array) -> Array:
    """`matrix @ vector`."""
    return row_sums(matrix * vector)


def row_sums(matrix: Array) -> Array:
    """The sum of each row."""
    return np.array([math.fsum(row) for row in matrix.tolist()], np.float64)


def multiply(left: Array, right: Array) -> Array:
    """`left @ right`."""
    product = np.zeros((left.shape[0], right.shape[1]))
    for column, row in zip(left.T, right, strict=True):
        product += np.multiply.outer(column, row)
    return product


def triangle_size(size: int) -> int:
    """The number of distinct entries of a symmetric matrix."""
    return size * (size + 1) // 2


def to_triangle(matrix: Array) -> Array:
    """The distinct entries of a symmetric matrix."""
    return matrix[np.triu_indices(len(matrix))]


def from_triangle(entries: Array, size: int) -> Array:
    """The inverse of `to_triangle`."""
    matrix = np.zeros((size, size))
    matrix[np.triu_indices(size)] = entries
    return matrix + np.triu(matrix, 1).T
