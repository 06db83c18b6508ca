"""The initial margins of a relative forecast, which XGBoost calls `base_margin`.

A row starts from its group's last known label instead of the forest's base. A row that has none keeps the base.
"""

import numpy as np

from node.learning.data.arrays import Floats
from node.learning.data.rows import Rows
from node.learning.spec.recipe import Recipe


def anchors_of(recipe: Recipe, rows: Rows) -> Floats | None:
    """Return each row's last known label or NaN, or None unless the forecast is relative."""
    return None if recipe.anchor is None else rows.numeric[recipe.anchor.name]


def offsets_of(anchors: Floats, base: float) -> Floats:
    """Return what to add to each row's margin, which already includes the `base`."""
    return np.where(np.isnan(anchors), 0.0, anchors - base)
