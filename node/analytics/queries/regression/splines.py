"""The bases of R's `poly`, and of `splines::ns`: cubic B-splines, constrained to be linear beyond the boundary."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from node.analytics.queries.regression.algebra import Array, multiply
from node.analytics.spec.bases import Basis

_ORDER: Final = 4


def basis_functions(values: Array, basis: Basis) -> Array:
    """A row for each function of a basis."""
    if basis.knots:
        return natural_spline(values, basis.knots)
    if basis.is_raw:
        return np.asarray(np.tile(values, (basis.degree, 1)).cumprod(axis=0), np.float64)
    _, *polynomials = monic_polynomials(values, basis.alpha, basis.norm2)
    return np.array(polynomials) / np.sqrt(basis.norm2[2:])[:, None]


def monic_polynomials(values: Array, alpha: Sequence[float], norm2: Sequence[float]) -> list[Array]:
    """The polynomials of degree 0 to `len(alpha)`, by the recurrence of R's `poly`."""
    polynomials = [np.zeros(len(values)), np.ones(len(values))]
    for at, centre in enumerate(alpha):
        polynomials.append((values - centre) * polynomials[-1] - norm2[at + 1] / norm2[at] * polynomials[-2])
    return polynomials[1:]


def natural_spline(values: Array, knots: Sequence[float]) -> Array:
    """The basis, with a row for each function. `knots` ascends from one boundary knot to the other."""
    padded = np.pad(np.array(knots), _ORDER - 1, "edge")
    ends = padded[[0, -1]]
    inside = np.clip(values, *ends)
    nearer_end = (values > inside).astype(np.intp)
    slopes = _b_splines(ends, padded, derivative=1)[:, nearer_end]
    basis = _b_splines(inside, padded, derivative=0) + slopes * (values - inside)
    # R drops the first function, and rotates the others by the Householder reflections of the two constraints.
    curvatures = _b_splines(ends, padded, derivative=2)
    rotation = np.linalg.qr(curvatures[1:], "complete").Q
    null_space = rotation[:, len(ends) :]
    # In a private study, a row must round in the same way at every position, which `@` does not promise.
    return multiply(null_space.T, basis[1:])


def _b_splines(values: Array, knots: Array, derivative: int) -> Array:
    """The Cox-de Boor recursion (de Boor 1972), for values within the knots."""
    interval = np.minimum(np.searchsorted(knots, values, "right") - 1, len(knots) - _ORDER - 1)
    basis = (np.arange(len(knots) - 1)[:, None] == interval).astype(np.float64)
    for degree in range(1, _ORDER):
        starts = knots[:-degree, None]
        ends = knots[degree:, None]
        scaled = basis / np.where(ends > starts, ends - starts, np.inf)
        if degree < _ORDER - derivative:
            basis = (values - starts[:-1]) * scaled[:-1] + (ends[1:] - values) * scaled[1:]
        else:
            basis = degree * (scaled[:-1] - scaled[1:])
    return np.asarray(basis)
