"""The bins of a model's numeric features, and the small-group rule for them.

Gorishniy et al. 2022 ("On Embeddings for Numerical Features in Tabular Deep Learning") place the edges at quantiles.
Members share no quantiles, so here the edges divide a fixed interval of the standardized values into equal parts.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np

from node.learning.spec.models import LINEAR_BINS_LIMIT, Perceptron
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN

Vector = np.ndarray[Any, np.dtype[np.float32]]


@dataclass(frozen=True, slots=True)
class Bins:
    """Bin k encodes the standardized value z as clip(z * scale - offsets[k], lows[k], lows[k] + 1).

    That is the signed fraction of the bin that lies between 0 and z, so a missing value encodes as zeros.
    """

    scale: float
    offsets: Vector
    lows: Vector


def bins_of(recipe: Recipe) -> Bins:
    """Return the bins of the recipe's model, from the lowest to the highest."""
    count = recipe.bins
    limit = recipe.model.bins_limit if isinstance(recipe.model, Perceptron) else LINEAR_BINS_LIMIT
    starts = np.arange(-count // 2, count // 2, dtype=np.float32)
    lows = -(starts < 0).astype(np.float32)
    return Bins(count / (2 * limit), starts - lows, lows)


def edges_of(recipe: Recipe) -> Vector:
    """Return the edges of those bins, as values of z * scale."""
    return np.arange(-recipe.bins // 2, recipe.bins // 2 + 1, dtype=np.float32)


def merge_sparse_bins(preprocessing: Preprocessing, features: Vector) -> None:
    """Move the values of bins with fewer than five rows, so that no bin has so few. Modifies `features` in place.

    Each bin has its own weights, so an update would reveal those rows as it would a rare category.
    """
    if preprocessing.recipe.bins:
        for index in preprocessing.numeric_features:
            merge_sparse_bins_of(features[:, index], preprocessing.recipe)


def merge_sparse_bins_of(column: Vector, recipe: Recipe) -> None:
    """`merge_sparse_bins` for one feature."""
    # Missing values are 0, which belongs to no bin.
    column[column != 0] = _merged(column[column != 0], recipe)


def _merged(values: Vector, recipe: Recipe) -> Vector:
    """Group adjacent bins until each group has five rows, and collapse it into its full bin, or else to its mean."""
    if len(values) < CATEGORY_ROWS_MIN:
        return np.zeros_like(values)
    count = recipe.bins
    positions = np.clip(values * np.float32(bins_of(recipe).scale), -count / 2 - 0.5, count / 2 + 0.5)
    # A value on an edge gets a cell of its own, because it cannot hide a value inside the bin.
    cells = (np.floor(positions) + np.ceil(positions)).astype(np.int64) + count + 1
    sizes = np.bincount(cells)
    for group in _groups(sizes):
        if len(group) == 1:
            continue
        is_member = (cells >= group[0]) & (cells <= group[-1])
        largest = max(group, key=lambda cell: sizes[cell])
        if sizes[largest] >= CATEGORY_ROWS_MIN:
            kept = values[cells == largest]
            values[is_member] = np.clip(values[is_member], kept.min(), kept.max())
        else:
            values[is_member] = values[is_member].mean()
    return values


def _groups(sizes: np.ndarray[Any, Any]) -> list[list[int]]:
    """Partition the occupied cells into runs with at least five rows. A smaller remainder joins the last run."""
    groups: list[list[int]] = []
    run: list[int] = []
    for cell in np.flatnonzero(sizes).tolist():
        run.append(cell)
        if sizes[run].sum() >= CATEGORY_ROWS_MIN:
            groups.append(run)
            run = []
    groups[-1] += run
    return groups
