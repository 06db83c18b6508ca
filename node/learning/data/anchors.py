"""Converts between a forecast of a number and the change that its model learns.

The change is from the row's anchor: the value of the recipe's `naive` rule or, with `relative`, the last known label.
With `naive`, it is in the series' scale. A row has no anchor if nothing is known about its group yet.
"""

import numpy as np

from node.learning.data.arrays import Floats
from node.learning.data.history.features import in_scale
from node.learning.data.rows import Rows
from node.learning.spec.history import Derived
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe


def anchors_of(recipe: Recipe, rows: Rows) -> Floats | None:
    """Return each row's anchor or NaN, or None if the model predicts the label itself."""
    return None if recipe.anchor is None else rows.numeric[recipe.anchor.name]


def scales_of(recipe: Recipe, rows: Rows) -> Floats:
    """Return the scale of each row's series in a forecast that corrects a naive rule, or 0 without an anchor."""
    assert recipe.anchor is not None
    scales = rows.numeric[Derived(recipe.label_name, "scale", ()).name]
    return np.where(rows.is_missing(recipe.anchor.name), 0.0, scales)


def targets_of(recipe: Recipe, rows: Rows, labels: Floats) -> Floats:
    """Return the numeric labels or their changes, which are NaN without an anchor."""
    if (anchors := anchors_of(recipe, rows)) is None:
        return labels
    return labels - anchors if recipe.naive is None else in_scale(labels - anchors, scales_of(recipe, rows))


def starts_of(preprocessing: Preprocessing, rows: Rows) -> Floats | None:
    """Return each row's anchor. A row without one starts from the mean of the anchors in training."""
    if (anchors := anchors_of(preprocessing.recipe, rows)) is None:
        return None
    return np.where(np.isnan(anchors), preprocessing.label_scaling.mean, anchors)


def restored(preprocessing: Preprocessing, rows: Rows, outputs: Floats) -> Floats:
    """Undo `targets_of` for a model's outputs, except those of trees with `relative`, and apply the bounds."""
    recipe = preprocessing.recipe
    if (starts := starts_of(preprocessing, rows)) is None:
        return clipped(recipe, outputs)
    changes = outputs if recipe.naive is None else outputs * scales_of(recipe, rows)
    return clipped(recipe, starts + changes)


def bounds_of(recipe: Recipe) -> tuple[float, float] | None:
    """Return the least and the greatest value of a forecast, if the recipe limits it."""
    return None if recipe.history is None else recipe.history.bounds


def clipped(recipe: Recipe, forecasts: Floats) -> Floats:
    """Limit values in the label's units to its bounds. NaN stays."""
    bounds = bounds_of(recipe)
    return forecasts if bounds is None else forecasts.clip(*bounds)


def offsets_of(anchors: Floats, base: float) -> Floats:
    """Return what to add to the margins of trees with `relative`, which include the `base`."""
    return np.where(np.isnan(anchors), 0.0, anchors - base)
