"""The input of a forest's XGBoost export: the names of its features and categories.

XGBoost matches a data frame's columns by name, but knows nothing of the recipe. So a feature keeps its column's name
only if the raw values are safe to pass. Otherwise XGBoost rejects a raw data frame, instead of misreading it: it would
take the marker -999 for a number, and version 3.2 takes an unknown category for the next one in alphabetical order.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import quote

from node.learning.spec.columns import Boolean, Column, Numeric
from node.learning.spec.forest import Feature, Forest, feature_names
from node.learning.spec.recipe import Recipe

BASE_MARGIN: Final = "base_margin"
"""The extra column of a relative forecast, and the argument in which XGBoost takes it."""
FORECAST_START: Final = "(start)"
FORECAST_SCALE: Final = "(scale)"
"""The extra columns of a forecast that corrects a naive rule, with which XGBoost's output becomes the forecast."""
_NAME_REPLACEMENTS: Final = str.maketrans({"[": "(", "]": ")", "<": "lt"})
"""XGBoost forbids these characters in feature names."""
_PART_NOTES: Final = {"month": "January is 0", "weekday": "Monday is 0"}
_NON_ASCII: Final = re.compile(r"[^\x00-\x7f]+")


@dataclass(frozen=True, slots=True)
class ExportedFeature:
    """A feature as XGBoost sees it."""

    name: str
    categories: tuple[str, ...]
    """In the forest's order. Empty for a number, and for a categorical feature that is always missing."""
    feature: Feature
    column: Column


def exported_features(recipe: Recipe, forest: Forest) -> list[ExportedFeature]:
    """Return the forest's features with unique names that XGBoost accepts."""
    columns = {column.name: column for column in recipe.inputs}
    plain = feature_names(forest.features)
    age = f"{recipe.horizon} earlier" if recipe.last_step is None else "latest known"
    lags = {column.name: f" ({age})" for column in recipe.measured}
    names = [
        _with_note(name + lags.get(feature.column, ""), feature, columns[feature.column]).translate(_NAME_REPLACEMENTS)
        for name, feature in zip(plain, forest.features, strict=True)
    ]
    return [
        ExportedFeature(name, _ascii_names(feature.categories or ()), feature, columns[feature.column])
        for name, feature in zip(_unique(names, plain), forest.features, strict=True)
    ]


def _with_note(name: str, feature: Feature, column: Column) -> str:
    if isinstance(column, Numeric) and column.numeric_markers:
        return f"{name} ({', '.join(f'{marker:.10g}' for marker in column.numeric_markers)} as NaN)"
    if isinstance(column, Boolean) and column.checkbox:
        return f"{name} (empty as 0)"
    if feature.part in _PART_NOTES:
        return f"{name} ({_PART_NOTES[feature.part]})"
    return name if feature.categories is None else f"{name} (category)"


def _ascii_names(categories: Sequence[str]) -> tuple[str, ...]:
    """Percent-encode non-ASCII characters. XGBoost 3.2 cuts such names from pandas at the wrong offsets."""
    return _unique([_NON_ASCII.sub(lambda match: quote(match[0]), name) for name in categories], categories)


def _unique(names: Sequence[str], originals: Sequence[str]) -> tuple[str, ...]:
    """Append underscores to each changed name until it differs from all others, and from all originals."""
    unique, taken = [], set(originals)
    for name, original in zip(names, originals, strict=True):
        candidate = name
        while name != original and candidate in taken:
            candidate += "_"
        taken.add(candidate)
        unique.append(candidate)
    return tuple(unique)
