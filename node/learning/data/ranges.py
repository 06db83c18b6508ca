"""Detects numeric columns that are far from the expected range, usually because of a unit mismatch.

The checks apply to whole columns. Individual outliers are clipped during preprocessing.
"""

from typing import Final

import numpy as np

from node.learning.data.rows import Floats, Rows, transformed
from node.learning.spec.columns import Numeric
from node.learning.spec.distribution import differs, format_value
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe

ROWS_MIN: Final = 10
"""Smaller samples can be far from the training distribution by chance."""


def outside_recipe(recipe: Recipe, rows: Rows) -> dict[str, str]:
    """Return a reason for each column in which most values are outside the recipe's `range`."""
    reasons = {}
    for column in recipe.numeric:
        raw = rows.numeric.get(column.name, rows.labels)
        if column.range is not None and raw is not None:
            values = _present(raw)
            low, high = transformed(column, np.array(column.range))
            if 2 * np.count_nonzero((values < low) | (values > high)) > len(values):
                reasons[column.name] = _describe(
                    column, values, _format_range(*(f"{end:.15g}" for end in column.range)), "the job expects"
                )
    return reasons


def outside_model(preprocessing: Preprocessing, rows: Rows) -> dict[str, str]:
    """Like `outside_recipe`, but also report columns that are far from the model's training distribution."""
    reasons = outside_recipe(preprocessing.recipe, rows)
    for column in preprocessing.recipe.columns:
        if isinstance(column, Numeric) and column.name not in reasons:
            values, scaling = _present(rows.numeric[column.name]), preprocessing.numeric[column.name]
            if len(values) >= ROWS_MIN and differs(
                float(np.median(values)), float(np.std(values)), scaling.mean, scaling.scale
            ):
                bounds = scaling.mean - 2 * scaling.scale, scaling.mean + 2 * scaling.scale
                expected = _format_range(*(format_value(column, end) for end in bounds))
                reasons[column.name] = _describe(column, values, expected, "the model was trained on about")
    return reasons


def _present(values: Floats) -> Floats:
    return values[~np.isnan(values)]


def _describe(column: Numeric, values: Floats, expected: str, expectation: str) -> str:
    typical = _format_range(*(format_value(column, end) for end in np.quantile(values, (0.1, 0.9)).tolist()))
    return f"most values are {typical}, but {expectation} {expected}" + (f" {column.unit}" if column.unit else "")


def _format_range(low: str, high: str) -> str:
    return low if low == high else f"{low} to {high}"
