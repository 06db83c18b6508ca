"""The profiled deviance of a linear mixed model (Bates, Mächler, Bolker and Walker 2015, section 3.4).

The outcomes' covariance matrix is σ² V, with V = I + Z L L' Z'. It has a block for each site, so log |V| and
[X y]' V⁻¹ [X y] are sums over sites. Sites send both, with their exact derivatives. Every member then profiles out the
coefficients and σ².

Each entry of the Cholesky factor L is the sinh of a parameter. That is linear at 0, where a singular fit therefore has
an ordinary minimum, and exponential for large values, which the search therefore reaches in few steps.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from node.analytics.errors import AnalyticsError
from node.analytics.queries.regression.algebra import Array, apply, multiply, orthonormalize, triangle_size
from node.analytics.queries.regression.design import Design
from node.analytics.queries.regression.glm import GlmObjective
from node.analytics.queries.regression.jets import Jet, eliminate, triangle_positions
from node.analytics.queries.regression.likelihood import Likelihood, starting_values, with_estimates
from node.analytics.queries.regression.newton import Minimum
from node.analytics.queries.regression.objective import Fit, PointSums
from node.analytics.queries.regression.sampling import cluster_codes
from node.analytics.spec.logarithm import log
from node.analytics.spec.plan import SITE
from node.analytics.spec.special import sinh
from node.analytics.sums.frame import Frame

START: Final = 0.8
"""Of a diagonal parameter: the effects vary about as much as the residuals."""
SINGULAR: Final = 1e-4
"""A smaller diagonal entry of L counts as 0, as in lme4's `isSingular`."""
_EXACT_FIT: Final = 1e-20
_RANK_TOLERANCE: Final = 1e-13
_INFLATION_MAX: Final = 1e14
"""Beyond it, the residual variance is lost in rounding errors."""


@dataclass(frozen=True, slots=True)
class Block:
    """The columns of one random term."""

    group: str
    design: Design
    basis: Array
    """In it, the columns are orthogonal, with a mean square of 1."""


@dataclass(frozen=True, slots=True)
class Estimates:
    """A mixed model's fit, for the scaled outcome and designs."""

    fit: Fit
    covariances: list[Array]
    """Of each block's effects."""
    is_singular: bool
    deviance: float
    """-2 times the log-likelihood, or the restricted one."""
    variance: float | None = None
    """Of the residuals."""


@dataclass(frozen=True, slots=True)
class _Products:
    """A site's cross products. A has the columns of the site's effects, then X and y.

    Each group's Z is Q R, with an orthonormal Q. In these terms, large variances cause no cancellation.
    """

    residual: Array
    """The products of what the groups' Z leave unexplained of A."""
    roots: Array
    """R of each group."""
    projections: Array
    """Q'A of each group."""


def further_size(coefficients: int, parameters: int) -> int:
    """The number of values that a site sends for each point."""
    return Jet.packed_size(1 + triangle_size(coefficients + 1), parameters)


class LinearMixed(Likelihood[_Products]):
    """X is orthonormal here, and y has the standardized residuals of least squares, so that few digits cancel."""

    def __init__(self, glm: GlmObjective, start: Fit, blocks: Sequence[Block], *, is_reml: bool) -> None:
        if start.loss <= _EXACT_FIT * start.null_loss:
            raise AnalyticsError("The fixed effects determine the outcome exactly, so no variance is left to model.")
        self._entries = [
            (at, row, column)
            for at, block in enumerate(blocks)
            for row in range(len(block.basis))
            for column in range(row + 1)
        ]
        """For each parameter, its block and its place in that block's factor."""
        super().__init__(glm, scales=len(self._entries))
        self._glm = glm
        self._start = start
        self._blocks = blocks
        self._is_reml = is_reml
        self._least_squares, self._basis = starting_values(start)
        self._deviation = math.sqrt(start.loss / self.sampling.rows)
        self._df = self.sampling.rows - start.rank * is_reml
        self._of_groups = [at for at, block in enumerate(blocks) if block.group != SITE]
        self._of_sites = [at for at, block in enumerate(blocks) if block.group == SITE]
        self.further_size = further_size(start.rank, len(self._entries))
        self.first_point = np.array([START * (row == column) for _, row, column in self._entries])

    def at_point(self, frame: Frame, basis: Array, point: Array, *, with_meat: bool) -> PointSums:
        size = len(point)
        products = self._site(frame)
        log_determinant = Jet.constant(np.zeros(()), size)
        squares = Jet.constant(products.residual, size)
        if self._of_groups:
            factor = self._factor(self._of_groups, point)
            log_determinant, squares = _absorb_groups(products, factor @ factor.transposed())
        if self._of_sites:
            own, squares = _absorb_site(squares, self._factor(self._of_sites, point))
            log_determinant += own
        further = np.concatenate([log_determinant.pack(), squares[np.triu_indices(len(squares.value))].pack()])
        return PointSums(0.0, np.zeros(size), np.zeros((size, size)), np.zeros(0), further=further)

    def pooled(self, sums: PointSums) -> PointSums:
        deviance, _ = self._profile(sums)
        if not np.isfinite(deviance.pack()).all():
            return replace(sums, loss=math.inf)
        profiled = replace(sums, loss=float(deviance.value), score=-deviance.first / 2, information=deviance.second / 2)
        return super().pooled(profiled)

    def estimates(self, minimum: Minimum) -> Estimates:
        """The generalized least squares fit at the minimum."""
        rank = self._start.rank
        deviance, residual_squares = self._profile(minimum.sums)
        _, squares = self._unpack(minimum.sums)
        inverse_root = orthonormalize(squares.value[:rank, :rank], np.eye(rank), np.ones(rank)).transform
        root = multiply(self._basis, inverse_root) * self._deviation
        change = apply(root, apply(inverse_root.T, squares.value[:rank, rank]))
        share = residual_squares / self._df
        variance = share * self._deviation * self._deviation
        fit = with_estimates(self._start, self._least_squares + change, root * math.sqrt(share), minimum.iterations)
        factors = [self._factor([at], minimum.point).value for at in range(len(self._blocks))]
        roots = [multiply(block.basis, factor) for block, factor in zip(self._blocks, factors, strict=True)]
        total = float(deviance.value) + 2 * self._df * log(self._deviation)
        if self._is_reml:
            # The restricted likelihood depends on the basis of X, which is triangular.
            total -= 2 * math.fsum(map(log, np.diag(self._basis[self._start.kept]).tolist()))
        return Estimates(
            fit=fit,
            covariances=[multiply(each, each.T) * variance for each in roots],
            is_singular=any(np.abs(np.diag(factor)).min() < SINGULAR for factor in factors),
            deviance=total,
            variance=variance,
        )

    def _unpack(self, sums: PointSums) -> tuple[Jet, Jet]:
        """log |V| and [X y]' V⁻¹ [X y]."""
        values = Jet.unpack(sums.further, len(self._entries))
        return values[0], values[1 + triangle_positions(self._start.rank + 1)]

    def _profile(self, sums: PointSums) -> tuple[Jet, float]:
        """The deviance, and the weighted residual sum of squares."""
        log_determinant, squares = self._unpack(sums)
        restriction, rest = eliminate(squares, self._start.rank)
        residual_squares = rest[0, 0]
        deviance = log_determinant + residual_squares.scaled(2 * math.pi / self._df).log().scaled(self._df)
        deviance += Jet.constant(np.asarray(float(self._df)), len(self._entries))
        if self._is_reml:
            deviance += restriction
        return deviance, float(residual_squares.value)

    def _factor(self, blocks: Sequence[int], point: Array) -> Jet:
        """The block-diagonal L of these blocks."""
        *starts, size = np.cumsum([0, *(len(self._blocks[at].basis) for at in blocks)]).tolist()
        offsets = dict(zip(blocks, starts, strict=True))
        factor = Jet.constant(np.zeros((size, size)), len(point))
        for parameter, (block, row, column) in enumerate(self._entries):
            if block in offsets:
                place = offsets[block] + row, offsets[block] + column
                value = sinh(float(point[parameter]))
                factor.value[place] = value
                factor.first[place][parameter] = math.sqrt(1 + value * value)
                factor.second[place][parameter, parameter] = value
        return factor

    def _prepare(self, frame: Frame) -> _Products:
        effects = sum(len(self._blocks[at].basis) for at in self._of_groups)
        width = sum(len(self._blocks[at].basis) for at in self._of_sites) + self._start.rank + 1
        group = self._blocks[self._of_groups[0]].group if self._of_groups else SITE
        codes = cluster_codes(frame, group)
        groups = int(codes.max(initial=-1)) + 1
        total = np.zeros((width, width))
        by_group = np.zeros((effects, effects + width, groups))
        with_predictor = np.column_stack([self._basis, self._least_squares])
        for rows in self.design.chunks(frame.rows):
            columns, response, _ = self._glm.read(frame, rows, with_predictor)
            columns[-1] = (response - columns[-1]) / self._deviation
            columns = np.vstack([*self._columns(self._of_sites, frame, rows), columns])
            total += columns @ columns.T
            columns = np.vstack([*self._columns(self._of_groups, frame, rows), columns])
            for effect, other in np.ndindex(effects, effects + width):
                by_group[effect, other] += np.bincount(codes[rows], columns[effect] * columns[other], groups)
        within, between = np.split(np.moveaxis(by_group, -1, 0), [effects], axis=-1)
        return _decompose(total, within, between)

    def _columns(self, blocks: Sequence[int], frame: Frame, rows: slice) -> list[Array]:
        chosen = [self._blocks[at] for at in blocks]
        return [block.basis.T @ block.design.matrix(frame, rows) for block in chosen]


def _decompose(total: Array, within: Array, between: Array) -> _Products:
    """From A'A, and each group's Z'Z and Z'A. A group may have fewer rows than effects."""
    values, vectors = np.linalg.eigh(within)
    is_kept = values > _RANK_TOLERANCE * values.sum(axis=1, keepdims=True)
    lengths = np.sqrt(np.where(is_kept, values, 1))[..., None]
    directions = vectors.swapaxes(1, 2) * is_kept[..., None]
    projections = directions @ between / lengths
    explained = projections.reshape(-1, len(total))
    return _Products(total - explained.T @ explained, directions * lengths, projections)


def _absorb_groups(products: _Products, covariance: Jet) -> tuple[Jet, Jet]:
    """log |V| and A' V⁻¹ A for the groups' effects, whose relative covariance is given, by Woodbury's identity."""
    size = covariance.first.shape[-1]
    width = len(products.residual)
    transposed = products.roots.swapaxes(1, 2)
    inflation = np.eye(len(covariance.value)) + products.roots @ covariance.value @ transposed
    if not np.abs(inflation).max(initial=0) < _INFLATION_MAX:
        inflation = np.full_like(inflation, np.nan)  # The search then shortens its step.
    deflation = np.linalg.inv(inflation)
    deflated = deflation @ products.projections
    within = transposed @ deflation @ products.roots  # Z' V⁻¹ Z
    between = transposed @ deflated  # Z' V⁻¹ A

    def summed(left: Array, right: Array) -> Array:
        return np.asarray(left.reshape(-1, width).T @ right.reshape(-1, width))

    log_determinant = Jet.constant(np.asarray(np.linalg.slogdet(inflation).logabsdet.sum()), size)
    squares = Jet.constant(products.residual + summed(products.projections, deflated), size)
    within_total = within.sum(axis=0)
    slopes = np.moveaxis(covariance.first, -1, 0)
    for one in range(size):
        log_determinant.first[one] = np.vdot(within_total, slopes[one])
        squares.first[..., one] = -summed(between, slopes[one] @ between)
        for other in range(one + 1):
            curvature = covariance.second[..., one, other]
            product = slopes[one] @ within @ slopes[other]
            trace = np.vdot(within_total, curvature) - np.vdot(within, product)
            second = summed(between, (product + product.swapaxes(1, 2) - curvature) @ between)
            log_determinant.second[one, other] = log_determinant.second[other, one] = trace
            squares.second[..., one, other] = squares.second[..., other, one] = second
    return log_determinant, squares


def _absorb_site(squares: Jet, factor: Jet) -> tuple[Jet, Jet]:
    """What the site's own effects add to log |V|, and the products of X and y that remain. Its columns come first."""
    size = factor.first.shape[-1]
    effects = len(factor.value)
    is_effect = np.arange(len(squares.value)) < effects
    transform = Jet.constant(np.diag(1.0 - is_effect), size)
    transform.value[:effects, :effects] = factor.value
    transform.first[:effects, :effects] = factor.first
    transform.second[:effects, :effects] = factor.second
    penalized = transform.transposed() @ squares @ transform + Jet.constant(np.diag(1.0 * is_effect), size)
    return eliminate(penalized, effects)
