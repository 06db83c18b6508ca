"""Detects numeric columns that are far from the expected range, usually because of a unit mismatch.

The checks apply to whole columns. Individual outliers are clipped during preprocessing. History features are exempt,
because a failing machine drifts far, and their sources are checked.
"""

import math
from typing import Final

import numpy as np

from node.base.messages import Message
from node.learning.data.anchors import bounds_of
from node.learning.data.arrays import Floats
from node.learning.data.range_errors import BEYOND_BOUNDS
from node.learning.data.rows import Rows, transformed, untransformed
from node.learning.spec.columns import Numeric
from node.learning.spec.distribution import differs, format_value
from node.learning.spec.history_text import describe_bounds
from node.learning.spec.preprocessing import Preprocessing, Standardization
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import MEAN_STEPS, NEUTRAL_SCALING
from node.tables.plausible_ranges import why_mostly_outside

ROWS_MIN: Final = 10
"""Smaller samples can be far from the training distribution by chance."""
FACTOR_MAX: Final = 3.0
"""Another population's values may be this many times as large or as small, beyond sampling and rounding error."""
STANDARD_ERRORS: Final = 3.5
"""The allowance for sampling error."""
UNIT_FACTOR_MIN: Final = 1.25
"""A smaller ratio is no other unit, however narrow the column is. An example is the latitude of another region."""
SPREAD_RATIO_MAX: Final = 64.0
"""Heavy tails can make the standard deviation this many times as large as nine values in ten."""
SIGN_SHARE_MIN: Final = 0.2
OUTLIERS_MAX: Final = 2
"""So many of the largest values are no evidence."""
SMALLEST_UNITS_MIN: Final = 100
"""A model that corrects a naive rule works in each series' own scale, which is at least the label's smallest unit. Only
labels of fewer such units can mislead it."""
UNIT_TOLERANCE: Final = 1e-6
OUT_OF_BOUNDS_SHARE_MAX: Final = 0.02
"""A few labels may be beyond a forecast's bounds, such as a correction or a return in a count of sales."""


def outside_recipe(recipe: Recipe, rows: Rows) -> dict[str, str]:
    """Return a reason for each column in which most of a participant's values are outside `range` or `typical`."""
    reasons = {}
    for column in recipe.declared_numeric:
        raw = rows.numeric.get(column.name, rows.labels)
        if column.typical is None or raw is None:
            continue
        if reason := why_mostly_outside(untransformed(column, raw), column.typical, "job"):
            reasons[column.name] = reason
    return reasons | _outside_range(recipe, rows)


def _outside_range(recipe: Recipe, rows: Rows) -> dict[str, str]:
    reasons = {}
    for column in recipe.declared_numeric:
        raw = rows.numeric.get(column.name, rows.labels)
        if column.range is not None and raw is not None:
            values = _present(raw)
            low, high = transformed(column, np.array(column.range))
            if low <= 0 <= high and len(nonzero := _measurements(values)):
                values = nonzero
            if 2 * np.count_nonzero((values < low) | (values > high)) > len(values):
                reasons[column.name] = _describe(
                    column,
                    values,
                    _format_range(*(f"{end:.15g}" for end in column.range)),
                    Message.of("the job expects"),
                )
    return reasons


def outside_model(preprocessing: Preprocessing, rows: Rows) -> dict[str, str]:
    """Report the columns that are mostly outside their `range`, or far from the model's training distribution."""
    reasons = _outside_range(preprocessing.recipe, rows)
    for column in preprocessing.recipe.columns:
        if column.name == preprocessing.recipe.time:
            continue  # A counter outgrows its training values, such as the age of a machine that lasts long.
        if isinstance(column, Numeric) and column.name not in reasons:
            scaling = preprocessing.numeric[column.name]
            if reason := _why_far(preprocessing.recipe, column, rows.numeric[column.name], scaling):
                reasons[column.name] = reason
    return reasons


def outside_bounds(recipe: Recipe, rows: Rows) -> dict[str, str]:
    """Return a reason for the label if many of its values are beyond the bounds to which forecasts are clipped."""
    bounds = bounds_of(recipe)
    if bounds is None or rows.labels is None or not isinstance(recipe.label, Numeric):
        return {}
    values = untransformed(recipe.label, _present(rows.labels))
    is_inside = np.isclose(values, values.clip(*bounds))
    count = np.count_nonzero(~is_inside)
    if count < ROWS_MIN or count <= OUT_OF_BOUNDS_SHARE_MAX * len(values):
        return {}
    reason = f"{count / len(values):.0%} of the values violate the forecast's bounds, {describe_bounds(recipe)}"
    return {recipe.label_name: Message.note(BEYOND_BOUNDS, "{reason}", reason=reason)}


def why_label_is_far(preprocessing: Preprocessing, labels: Floats) -> str:
    """Return a reason if a forecast's earlier labels are far from the training distribution."""
    recipe = preprocessing.recipe
    if not isinstance(recipe.label, Numeric):
        return ""
    scaling, present = preprocessing.label_scaling, _present(labels)
    if recipe.naive is not None and len(present):
        least = min(abs(scaling.mean), SMALLEST_UNITS_MIN * recipe.naive.smallest_unit)
        if np.abs(present).mean() > least:
            return ""
        units = present / recipe.naive.smallest_unit
        if np.allclose(units, np.rint(units), rtol=0, atol=UNIT_TOLERANCE):
            return ""  # A larger unit would give fractions, so this is only a small series.
    return _why_far(recipe, recipe.label, labels, scaling)


def _why_far(recipe: Recipe, column: Numeric, values: Floats, scaling: Standardization) -> str:
    values = _present(values)
    if len(values) < ROWS_MIN:
        return ""
    is_shifted = _is_shifted(column, values, scaling)
    # A private job's scaling comes from the declared range, and says nothing about the distribution.
    if not (is_shifted or (recipe.privacy is None and _is_rescaled(column, values, scaling))):
        return ""
    low, high = scaling.mean - 2 * scaling.scale, scaling.mean + 2 * scaling.scale
    expected = _format_range(format_value(column, low), format_value(column, high))
    if low < 0 <= values.min():
        expected = Message.of("0 to {high}", high=format_value(column, high))
        expected += (
            Message.of(", on average {mean}", mean=format_value(column, scaling.mean)) if scaling.mean > 0 else ""
        )
    shown = values if is_shifted else _measurements(values)
    return _describe(column, shown, expected, Message.of("the model was trained on about"))


def _is_shifted(column: Numeric, values: Floats, scaling: Standardization) -> bool:
    """Whether the median is many standard deviations from the training mean."""
    median = float(np.median(values))
    with np.errstate(over="ignore"):
        low, high = sorted(untransformed(column, np.array([median, scaling.mean])).tolist(), key=abs)
    is_near = low * high > 0 and high / low < UNIT_FACTOR_MIN
    # A flag that was rare in training may be common here.
    is_flag = 0 <= scaling.mean <= 1 and bool(np.isin(values, transformed(column, np.array([0.0, 1.0]))).all())
    return not is_near and not is_flag and differs(median, float(np.std(values)), scaling.mean, scaling.scale)


def _is_rescaled(column: Numeric, values: Floats, scaling: Standardization) -> bool:
    """Whether the values are a multiple or a fraction of the training values.

    In a skewed column, that moves the median by few standard deviations, so this compares magnitudes instead.
    """
    sizes = np.sort(np.abs(_measurements(values)))
    if not len(sizes):
        return False
    share, sizes = len(sizes) / len(values), sizes[:-OUTLIERS_MAX]
    larger, smaller = (
        transformed(column, untransformed(column, sizes) * factor) for factor in (FACTOR_MAX, 1 / FACTOR_MAX)
    )
    # Gains and losses have a mean near 0, so only their spread shows the unit.
    is_signed = min(np.mean(values < 0), np.mean(values > 0)) > SIGN_SHARE_MIN
    if is_signed and np.quantile(larger, 0.9) * SPREAD_RATIO_MAX < scaling.scale < NEUTRAL_SCALING[1]:
        return True
    return _are_too_small(larger, share, scaling) or _are_too_large(column, smaller, share, scaling)


def _are_too_small(sizes: Floats, share: float, scaling: Standardization) -> bool:
    """Compare with the median of a log-normal distribution with the model's moments. `share` is that of non-zeros."""
    mean = _least_mean(scaling)
    median = mean * mean / math.hypot(mean, scaling.scale) / share
    # Another population, such as new customers, may have a low median, but still has some large values.
    if np.quantile(sizes, 0.9) * math.sqrt(share) > math.hypot(scaling.mean, scaling.scale):
        return False
    # A sign test.
    return bool(np.count_nonzero(sizes >= median) < (len(sizes) - STANDARD_ERRORS * math.sqrt(len(sizes))) / 2)


def _are_too_large(column: Numeric, sizes: Floats, share: float, scaling: Standardization) -> bool:
    """Compare with the model's second moment. `share` is that of non-zeros."""
    # Rounding may have halved the variance, which matters more the more zeros there are.
    median, square = float(np.median(sizes)), scaling.mean**2 + (2 - share) * scaling.scale**2
    error = STANDARD_ERRORS / math.sqrt(len(sizes))
    if column.transform == "none":
        # Missing codes and heavy tails inflate the second moment too, but leave the median.
        return median * share > _least_mean(scaling) / 2 and bool(
            share * np.square(sizes).mean() > (1 + error) * square
        )
    # Unlike the mean of the logarithms, E[x^2] / E[x] does not depend on the share of zeros.
    return (median - error * scaling.scale) * _least_mean(scaling) > square


def _least_mean(scaling: Standardization) -> float:
    """The smallest magnitude that the mean can have had before the members rounded it."""
    return max(0.0, abs(scaling.mean) - scaling.scale / MEAN_STEPS / 2)


def _measurements(values: Floats) -> Floats:
    """The values other than 0, which is the same in every unit. Empty if they are few, or may be flags or codes."""
    nonzero: Floats = values[values != 0]
    return nonzero if len(nonzero) >= ROWS_MIN and len(np.unique(nonzero)) > OUTLIERS_MAX else nonzero[:0]


def _present(values: Floats) -> Floats:
    return values[~np.isnan(values)]


def _describe(column: Numeric, values: Floats, expected: str, expectation: str) -> str:
    typical = _format_range(*(format_value(column, end) for end in np.quantile(values, (0.1, 0.9)).tolist()))
    return Message.of(
        "most values are {typical}, but {expectation} {expected}",
        typical=typical,
        expectation=expectation,
        expected=expected,
    ) + (f" {column.unit}" if column.unit else "")


def _format_range(low: str, high: str) -> str:
    return low if low == high else Message.of("{low} to {high}", low=low, high=high)
