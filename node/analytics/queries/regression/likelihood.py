"""The base of models that start from a GLM's fit, and have further parameters such as variances."""

from abc import abstractmethod
from dataclasses import replace
from typing import Final

import numpy as np

from node.analytics.errors import AnalyticsError, InconsistentSumsError
from node.analytics.queries.regression.algebra import Array, apply, from_triangle, multiply, orthonormalize, to_triangle
from node.analytics.queries.regression.objective import Fit, NullSums, Objective, PointSums
from node.analytics.sums.frame import Frame

_SHIFTS: Final = (0.0, *(2.0**power for power in range(-20, 80)))
_STEP_MAX: Final = 1.0
_FRAMES_MAX: Final = 64


class Likelihood[T](Objective):
    """A deviance for `newton.minimize`. It may be nonconvex. Its last `scales` parameters are like logarithms."""

    starts_at_null = False
    limits_steps = True

    def __init__(self, glm: Objective, scales: int) -> None:
        self.design = glm.design
        self.sampling = glm.sampling
        self._scales = scales
        self._prepared: dict[int, tuple[Frame, T]] = {}

    def at_null(self, frame: Frame, basis: Array) -> NullSums:
        raise NotImplementedError("The search starts from a GLM's fit.")

    def pooled(self, sums: PointSums) -> PointSums:
        """Add to the information's diagonal until the step descends, and is short (Levenberg 1944)."""
        size = len(sums.score)
        identity = np.eye(size)
        for shift in _SHIFTS:
            information = sums.information + shift * identity
            root = orthonormalize(information, identity, np.ones(size))
            if root.has_full_rank:
                step = apply(root.transform, apply(root.transform.T, sums.score))
                if np.abs(step[-self._scales :]).max() <= _STEP_MAX:
                    return replace(sums, information=information)
        raise InconsistentSumsError

    def _site(self, frame: Frame) -> T:
        """`_prepare`, once for each frame."""
        if id(frame) not in self._prepared:
            if len(self._prepared) == _FRAMES_MAX:
                self._prepared.clear()
            # Holding the frame keeps its id from being reused.
            self._prepared[id(frame)] = frame, self._prepare(frame)
        _, prepared = self._prepared[id(frame)]
        return prepared

    @abstractmethod
    def _prepare(self, frame: Frame) -> T:
        """What a site needs at every point."""


def starting_values(fit: Fit) -> tuple[Array, Array]:
    """A GLM's estimates, and a basis in which their covariance is the identity. Raises `AnalyticsError`."""
    if fit.estimates is None or fit.infinite.any():
        raise AnalyticsError(
            f"These coefficients tend to infinity, so the model has no estimates: {', '.join(fit.diverging)}. "
            "Some values predict the outcome perfectly (separation). Remove the term, or merge its levels."
        )
    _, basis = fit.roots
    return fit.estimates, basis


def with_estimates(start: Fit, estimates: Array, root: Array, iterations: int) -> Fit:
    """The GLM's fit with other estimates, whose covariance matrix is `root @ root.T`."""
    covariance = from_triangle(to_triangle(multiply(root, root.T)), len(root))
    return replace(
        start,
        estimates=estimates,
        covariance=covariance,
        variances=np.diag(covariance),
        roots=(root, root),
        iterations=start.iterations + iterations,
    )
