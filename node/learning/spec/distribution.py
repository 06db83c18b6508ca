"""Compares the distributions of a numeric column, to detect members that use another unit or a missing code."""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from statistics import median
from typing import Final

import numpy as np

from node.base.types import OrgId
from node.learning.spec.columns import Numeric
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import SPREAD_MIN, Moments, read_blob

SHIFT_MAX: Final = 3.0
"""Largest accepted shift of the mean, in standard deviations. In the built-in scenarios it is at most 1.4."""
RATIO_MAX: Final = 16.0
"""Largest accepted ratio between standard deviations. In the built-in scenarios it is at most 2."""
INFLATION_MAX: Final = 5.0
"""Largest accepted ratio of a member's standard deviation to another's, if its mean is shifted too."""
FACTOR_MAX: Final = 6.0
"""Largest accepted ratio between members of both the mean and the standard deviation."""
NOTES_MAX: Final = 10
"""Keeps a member with bad statistics for hundreds of columns from flooding everyone's output."""


def distribution_warnings(recipe: Recipe, blobs: Mapping[OrgId, bytes]) -> list[str]:
    """Return warnings about columns in which a member's statistics differ from those of most other members."""
    reported = {}
    for org, blob in sorted(blobs.items()):
        # `combine` reports invalid statistics.
        with suppress(ValueError):
            reported[org] = read_blob(recipe, blob).numeric
    notes = []
    for column in recipe.declared_numeric:
        name = column.name
        if recipe.anchor is not None and name == recipe.label_name:
            name = recipe.anchor.name  # The label's own moments are those of its changes.
        by_member = {org: numeric[name] for org, numeric in reported.items() if name in numeric}
        # A spread of 0 means that the member withheld its moments.
        notes += _outlier_warning(column, {org: moments for org, moments in by_member.items() if moments.spread})
    if len(notes) > NOTES_MAX:
        notes[NOTES_MAX:] = [f"other columns that differ between members: {len(notes) - NOTES_MAX}"]
    return notes


def _outlier_warning(column: Numeric, by_member: Mapping[OrgId, Moments]) -> list[str]:
    """Return a list with one warning if some members are outliers in this column, otherwise an empty list."""
    outliers = [
        org
        for org in by_member
        if _differs_from_most(column, by_member[org], [by_member[other] for other in by_member if other != org])
    ]
    if not outliers:
        return []
    means = [(str(org), by_member[org].mean) for org in outliers]
    if rest := [moments.mean for org, moments in by_member.items() if org not in outliers]:
        means.append(("the others", median(rest)))
    # Means that are far from 0, such as years or longitudes, need more digits to differ.
    for digits in range(2, 7):
        *texts, last = (format_value(column, mean, digits) for _, mean in means)
        if last not in texts:
            break
    descriptions = [f"about {format_value(column, mean, digits)} at {who}" for who, mean in means]
    advice = "check that all members use the same unit and declare their missing codes"
    return [f"column {column.name}: the mean is {', '.join(descriptions)}; {advice}"]


def _differs_from_most(column: Numeric, own: Moments, others: Sequence[Moments]) -> bool:
    count = sum(
        differs(own.mean, own.spread, other.mean, other.spread)
        or _is_inflated(own, other)
        or _is_rescaled(column, own, other)
        for other in others
    )
    return 2 * count > len(others)


def _is_inflated(own: Moments, usual: Moments) -> bool:
    """A code such as 999 widens the spread more than it shifts the mean, so measure the shift in the usual spread."""
    return own.spread > INFLATION_MAX * usual.spread and abs(own.mean - usual.mean) > usual.spread


def _is_rescaled(column: Numeric, own: Moments, other: Moments) -> bool:
    """In a skewed column, another unit shifts the mean by few standard deviations, so compare magnitudes."""
    low, high = sorted((own, other), key=lambda moments: abs(moments.mean))
    if column.transform == "signed_log":
        return abs(high.mean) - abs(low.mean) > max(math.log(FACTOR_MAX), min(low.spread, high.spread))
    # A flag has a mean of at most 1, and may be rare at one member only.
    return abs(high.mean) > max(1, FACTOR_MAX * abs(low.mean)) and high.spread > FACTOR_MAX * low.spread


def differs(mean: float, spread: float, usual_mean: float, usual_spread: float) -> bool:
    """Whether the shift or the ratio of spreads suggests a different unit."""
    low, high = sorted((spread, usual_spread))
    shift = abs(mean - usual_mean) / max(high, SPREAD_MIN)
    # Zero spread alone suggests a filtered sample, such as patients of one age, rather than another unit.
    return shift > SHIFT_MAX or (shift > 1 and 0 < low < high / RATIO_MAX)


def format_value(column: Numeric, value: float, digits: int = 2) -> str:
    """Format a value in the file's units, with few significant digits and no exponent: 7400 rather than 7.4e+03."""
    # The mean is untrusted, so inverting a log transform may overflow.
    with np.errstate(over="ignore"):
        original = np.sign(value) * np.expm1(abs(value)) if column.transform == "signed_log" else value
    return f"{float(f'{original:.{digits}g}'):.15g}"
