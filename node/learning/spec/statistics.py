"""What a member tells the others about its rows, and how the members' words become one scaling.

Responsible for the blob of statistics (its form, what it withholds, its checks) and for combining blobs exactly.
Which values are in a column is `table`'s business; what is done with mean and scale is `features`'.

A blob travels point to point and never as a transaction. It is hostile until checked: `read_blob` bounds it, and
`combine` goes on without a blob that does not hold together, and names its member.

It is as coarse as a common scaling bears. Exact sums of two jobs, between which a member got one row more, or whose
recipes name other values for gaps, would give that row away by their difference.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import median_high
from typing import Annotated, Final, Literal

from pydantic import Field, ValidationError

from node.base.errors import describe_errors
from node.base.ports import LearnerError
from node.base.types import OrgId
from node.learning.spec.recipe import VALUE_MAX, Boolean, Categorical, Numeric, Recipe, StrictModel, canonical_json

BLOB_BYTES_MAX: Final = 1024 * 1024
VALUES_MIN: Final = 10
"""Present values that a numeric column needs to be told."""
CATEGORY_ROWS_MIN: Final = 5
"""Rows that a category needs to be told; and how many values of a numeric column must not be its most common one,
before it is told where they lie."""
MEAN_STEPS: Final = 4
"""The mean is told in quarters of the spread."""
ROUNDING: Final = 1e-12
"""A standard deviation below this share of the mean is float64's rounding, not variation."""
SPREAD_MIN: Final = 1 / VALUE_MAX
WITHOUT_EFFECT: Final = 0.0, 4 * VALUE_MAX
"""Mean and scale that make nothing of any value."""
BOOLEAN_CATEGORIES: Final = ("false", "true")


class Moments(StrictModel):
    """Where a numeric column's present values lie, roughly."""

    mean: Annotated[float, Field(ge=-2 * VALUE_MAX, le=2 * VALUE_MAX)]
    spread: Annotated[float, Field(ge=0, le=2 * VALUE_MAX)]
    """The standard deviation; 0, as the mean, where too little varies to be told."""


class Blob(StrictModel):
    """One member's statistics; a column or category that it withholds or lacks is absent."""

    version: Literal[2]
    numeric: dict[str, Moments]
    categories: dict[str, tuple[str, ...]]
    """Those that have enough rows, in the recipe's order."""


@dataclass(frozen=True, slots=True)
class Scaling:
    """What all members share: (mean, scale) per numeric column, and the categories that have a feature."""

    numeric: Mapping[str, tuple[float, float]]
    categories: Mapping[str, tuple[str, ...]]
    notes: tuple[str, ...] = ()
    """Whose statistics cannot be used, and why."""


_ALIKE: Final = Moments(mean=0.0, spread=0.0)


def moments(values: Sequence[float]) -> Moments:
    """The spread as a power of two, the mean in steps of a quarter of it; zeros where nothing varies."""
    mean = math.fsum(values) / len(values)
    spread = math.sqrt(math.fsum((value - mean) ** 2 for value in values) / len(values))
    if spread <= max(ROUNDING * abs(mean), SPREAD_MIN):
        return _ALIKE
    spread = 2.0 ** round(math.log2(spread))
    step = spread / MEAN_STEPS
    return Moments(mean=step * round(mean / step), spread=spread)


def write_blob(
    numeric: Mapping[str, Sequence[float]], categories: Mapping[str, Mapping[str, int]], *, withhold: bool = True
) -> bytes:
    """The blob about each numeric column's present values, and each category's count of rows.

    Small groups are left out unless it stays at home: columns of few values, categories of few rows, and how the values
    vary where hardly one differs from the others.
    """
    values_min, rows_min, differing_min = (VALUES_MIN, CATEGORY_ROWS_MIN, CATEGORY_ROWS_MIN) if withhold else (1, 1, 0)
    blob = Blob(
        version=2,
        numeric={
            name: moments(values) if _differing(values) >= differing_min else _ALIKE
            for name, values in numeric.items()
            if len(values) >= values_min
        },
        categories={
            name: tuple(category for category, count in counts.items() if count >= rows_min)
            for name, counts in categories.items()
        },
    )
    return canonical_json(blob.model_dump())


def _differing(values: Sequence[float]) -> int:
    """How many are not the middle one, which is the most common one where few differ."""
    middle = median_high(values)
    return sum(value != middle for value in values)


def read_blob(recipe: Recipe, data: bytes) -> Blob:
    """A member's statistics, checked against the recipe. Raises `ValueError` with the reason in words."""
    if len(data) > BLOB_BYTES_MAX:
        raise ValueError(f"has {len(data)} bytes, at most {BLOB_BYTES_MAX} are allowed")
    try:
        blob = Blob.model_validate_json(data)
    except ValidationError as error:
        raise ValueError(f"is not in the form of statistics: {describe_errors(error)}") from error
    if canonical_json(blob.model_dump()) != data:
        raise ValueError("is not in canonical form")
    if not set(blob.numeric) <= {column.name for column in recipe.numeric}:
        raise ValueError("names a numeric column that the recipe does not declare")
    declared = {column.name: categories_of(column) for column in recipe.columns if not isinstance(column, Numeric)}
    for name, told in blob.categories.items():
        if name not in declared or not set(told) <= set(declared[name]):
            raise ValueError("names a category that the recipe does not declare")
    return blob


def categories_of(column: Categorical | Boolean) -> tuple[str, ...]:
    """The categories that a column's counts may name."""
    return column.categories if isinstance(column, Categorical) else BOOLEAN_CATEGORIES


def combine(recipe: Recipe, blobs: Mapping[OrgId, bytes], *, withheld: bool = True) -> Scaling:
    """One scaling from all members' blobs: byte for byte the same wherever it is computed, in any order of members.

    A member whose blob is false has no say: it would else end the job for all. Raises `LearnerError` naming the column
    that nobody has. Without `withheld` (one owner's rows that are not shared) it is left without effect instead.
    """
    read, notes = [], []
    for org in sorted(blobs):
        try:
            read.append(read_blob(recipe, blobs[org]))
        except ValueError as error:
            notes.append(f"The statistics of member {org} cannot be used: the blob {error}.")
    if not read:
        raise LearnerError("There are no statistics to prepare the training from.")
    numeric: dict[str, tuple[float, float]] = {}
    categories: dict[str, tuple[str, ...]] = {}
    for column in dict.fromkeys((*recipe.columns, *recipe.numeric)):
        if isinstance(column, Numeric):
            parts = [blob.numeric[column.name] for blob in read if column.name in blob.numeric]
            known = bool(parts)
            numeric[column.name] = mean_and_scale(parts)
        else:
            told = {category for blob in read for category in blob.categories.get(column.name, ())}
            known = bool(told)
            categories[column.name] = tuple(name for name in categories_of(column) if name in told)
        if withheld and not known:
            raise LearnerError(
                f"No member has enough values in column {column.name}: leave it out of the recipe "
                f"(a numeric column needs {VALUES_MIN} values at one member, a category {CATEGORY_ROWS_MIN} rows)."
            )
    return Scaling(numeric, categories, tuple(notes))


def mean_and_scale(parts: Sequence[Moments]) -> tuple[float, float]:
    """Where the members' values lie, and how far from there.

    Medians over the members, one voice each: sums would let a single one move mean and scale wherever it likes, until
    all others' values are the same to the model. Members whose values do not vary have no say.
    """
    parts = [part for part in parts if part.spread]
    if not parts:
        return WITHOUT_EFFECT
    means = sorted(part.mean for part in parts)
    mean = (means[(len(means) - 1) // 2] + means[len(means) // 2]) / 2
    # Multiplied, not raised to a power: that is the C library's, which rounds otherwise on another processor.
    squares = sorted(part.spread * part.spread + (part.mean - mean) * (part.mean - mean) for part in parts)
    return mean, max(math.sqrt(squares[len(squares) // 2]), SPREAD_MIN)
