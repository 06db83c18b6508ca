"""The values from which a relative forecast starts: each row's last known label."""

import numpy as np

from node.learning.data.arrays import Floats
from node.learning.data.rows import Rows
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe


def anchors_of(recipe: Recipe, rows: Rows) -> Floats | None:
    """Return each row's last known label or NaN, or None unless the forecast is relative."""
    return None if recipe.anchor is None else rows.numeric[recipe.anchor.name]


def offsets_of(anchors: Floats, base: float) -> Floats:
    """Return what to add to the margins of trees, which include the `base`. A row without an anchor keeps that."""
    return np.where(np.isnan(anchors), 0.0, anchors - base)


def starts_of(preprocessing: Preprocessing, rows: Rows) -> Floats | None:
    """Return what to add to a network's outputs. A row without an anchor starts from the mean of the anchors."""
    if (anchors := anchors_of(preprocessing.recipe, rows)) is None:
        return None
    return np.where(np.isnan(anchors), preprocessing.label_scaling.mean, anchors)
