"""How a model counts its rows: their weights, and the clusters within which they are not independent."""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from node.analytics.queries.regression.algebra import Array
from node.analytics.queries.regression.design import Rows
from node.analytics.sums.frame import Frame


def equal_weights(frame: Frame) -> Array:
    """A weight of 1 for each row."""
    return np.ones(frame.rows)


@dataclass(frozen=True, slots=True)
class Sampling:
    """A model's weights and clusters, with their pooled sums."""

    rows: int
    """Those with a positive weight."""
    is_robust: bool
    weights: Callable[[Frame], Array] = equal_weights
    mean_weight: float = 1.0
    log_weights: float = 0.0
    """The sum of the positive weights' logarithms."""
    is_fractional: bool = False
    """Whether some weight is not a whole number."""
    cluster: str | None = None
    clusters: int = 0


class Meat:
    """The middle of a sandwich estimate: the sum of the outer products of the rows' scores, or of the clusters'.

    See White (1980) for rows, and Liang and Zeger (1986) for clusters.
    """

    def __init__(self, frame: Frame, cluster: str | None, size: int) -> None:
        self._codes = None if cluster is None else cluster_codes(frame, cluster)
        # Without clusters, the sums are the meat itself. With them, they are each cluster's score.
        height = size if self._codes is None else self._codes.max(initial=-1) + 1
        self._sums = np.zeros((height, size))

    def add(self, rows: Rows, scores: Array) -> None:
        """`scores` has a column for each of the rows, and no row may come twice."""
        if self._codes is None:
            self._sums += scores @ scores.T
        else:
            np.add.at(self._sums, self._codes[rows], scores.T)

    def total(self) -> Array:
        return self._sums if self._codes is None else self._sums.T @ self._sums


def count_clusters(frame: Frame, column: str, is_used: NDArray[np.bool_]) -> int:
    """The number of a site's clusters that have a used row."""
    return len(np.unique(cluster_codes(frame, column)[is_used]))


def cluster_codes(frame: Frame, column: str) -> NDArray[np.intp]:
    """Each row's cluster, numbered within the site."""
    ids = frame.numbers[column] if column in frame.numbers else frame.codes[column]
    _, codes = np.unique(ids, return_inverse=True)
    return codes
