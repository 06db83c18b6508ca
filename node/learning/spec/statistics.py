"""Column statistics that participants exchange, and their aggregation into one shared scaling.

Each participant sends its statistics as a blob directly to its peers, never through the ledger. Blobs are untrusted:
`read_blob` validates them, and `combine` skips invalid ones and reports their senders.

The statistics are deliberately coarse. Exact sums would allow a differencing attack: comparing two jobs that differ by
one row, or in their missing-value markers, would reveal that row.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Final, Literal

from pydantic import Field, ValidationError

from node.base.errors import describe_errors
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.types import OrgId
from node.learning.spec.columns import Boolean, Categorical, Date, Numeric, Survival
from node.learning.spec.fields import VALUE_MAX, StrictModel
from node.learning.spec.open_categories import check_additions, union
from node.learning.spec.privacy import public_scale
from node.learning.spec.recipe import Recipe, canonical_json

if TYPE_CHECKING:
    # Imported lazily: commands need only the rules, and no NumPy.
    import numpy as np
    from numpy.typing import ArrayLike, NDArray

BLOB_BYTES_MAX: Final = 1024 * 1024
VALUES_MIN: Final = 10
"""A numeric column is reported only if it has this many non-missing values."""
CATEGORY_ROWS_MIN: Final = 5
"""Smallest group of rows that may be revealed.

A category is reported only if it has this many rows, and a numeric column's moments only if this many values differ
from the most common one.
"""
MEAN_STEPS: Final = 4
"""The mean is rounded to a multiple of spread / MEAN_STEPS."""
ROUNDING: Final = 1e-12
"""A standard deviation below this fraction of the mean is treated as float64 rounding error."""
SPREAD_MIN: Final = 1 / VALUE_MAX
NEUTRAL_SCALING: Final = 0.0, 4 * VALUE_MAX
"""A mean and scale that map every value to approximately zero."""
BOOLEAN_CATEGORIES: Final = ("false", "true")
OWN_COUNTS_NOTE: Final = (
    "the program reads and splits the data itself, so the minimum row counts for training and for publishing "
    "metrics rely on the counts that it reports: check them when you review the program"
)


class Moments(StrictModel):
    """Coarse mean and standard deviation of a numeric column's non-missing values."""

    mean: Annotated[float, Field(ge=-2 * VALUE_MAX, le=2 * VALUE_MAX)]
    spread: Annotated[float, Field(ge=0, le=2 * VALUE_MAX)]
    """The standard deviation. Both fields are 0 if too few values vary to report them."""


class Blob(StrictModel):
    """One member's statistics. Columns and categories that it lacks or withholds are omitted."""

    version: Literal[2]
    numeric: dict[str, Moments]
    categories: dict[str, tuple[str, ...]]
    """The categories that have enough rows, in recipe order."""
    additions: dict[str, tuple[str, ...]] = {}
    """The undeclared categories that the member adds to open columns, in tiers that are sorted by name."""

    added = ("additions",)


@dataclass(frozen=True, slots=True)
class Scaling:
    """The shared scaling: (mean, scale) for each numeric column, and the categories that get a feature."""

    numeric: Mapping[str, tuple[float, float]]
    categories: Mapping[str, tuple[str, ...]]
    notes: tuple[str, ...] = ()
    """Warnings about members whose statistics were invalid."""


_CONSTANT: Final = Moments(mean=0.0, spread=0.0)


def moments(values: ArrayLike) -> Moments:
    """Round the spread to a power of two and the mean to a quarter of the spread. Constant values give zeros."""
    import numpy as np

    values = np.ascontiguousarray(values, np.float64)
    # A memoryview yields Python floats, which `fsum` adds faster than NumPy's.
    mean = math.fsum(values.data) / len(values)
    spread = math.sqrt(math.fsum(np.square(values - mean).data) / len(values))
    if spread <= max(ROUNDING * abs(mean), SPREAD_MIN):
        return _CONSTANT
    spread = 2.0 ** round(math.log2(spread))
    step = spread / MEAN_STEPS
    return Moments(mean=step * round(mean / step), spread=spread)


def write_blob(
    numeric: Mapping[str, Sequence[float] | NDArray[np.float64]],
    categories: Mapping[str, Mapping[str, int]],
    additions: Mapping[str, tuple[str, ...]] | None = None,
    *,
    withhold: bool = True,
) -> bytes:
    """Encode statistics from each numeric column's non-missing values and each category's row count.

    With `withhold`, small groups are suppressed: columns with few values, rare categories, and the moments of nearly
    constant columns. Disable it only if the blob stays on this machine.
    """
    values_min, rows_min, differing_min = (VALUES_MIN, CATEGORY_ROWS_MIN, CATEGORY_ROWS_MIN) if withhold else (1, 1, 0)
    blob = Blob(
        version=2,
        numeric={
            name: moments(values) if _count_differing(values) >= differing_min else _CONSTANT
            for name, values in numeric.items()
            if len(values) >= values_min
        },
        categories={
            name: tuple(category for category, count in counts.items() if count >= rows_min)
            for name, counts in categories.items()
        },
        additions=dict(additions or {}),
    )
    return canonical_json(blob.model_dump())


def merge_blobs(blobs: Sequence[bytes]) -> bytes:
    """Join a member's own statistics of disjoint sets of columns."""
    parts = [Blob.model_validate_json(blob) for blob in blobs]
    merged = Blob(
        version=2,
        numeric={name: value for part in parts for name, value in part.numeric.items()},
        categories={name: value for part in parts for name, value in part.categories.items()},
        additions={name: value for part in parts for name, value in part.additions.items()},
    )
    return canonical_json(merged.model_dump())


def _count_differing(values: ArrayLike) -> int:
    """Count the values that differ from the median, which is also the mode if few differ."""
    import numpy as np

    values = np.asarray(values, np.float64)
    middle = len(values) // 2
    return int(np.count_nonzero(values != np.partition(values, middle)[middle]))


def read_blob(recipe: Recipe, data: bytes) -> Blob:
    """Decode a member's statistics and validate them against the recipe. Raises `ValueError`."""
    if len(data) > BLOB_BYTES_MAX:
        raise ValueError(f"has {len(data)} bytes, at most {BLOB_BYTES_MAX} are allowed")
    try:
        blob = Blob.model_validate_json(data)
    except ValidationError as error:
        raise ValueError(f"is malformed: {describe_errors(error)}") from error
    if canonical_json(blob.model_dump()) != data:
        raise ValueError("is not in canonical form")
    if not set(blob.numeric) <= {column.name for column in recipe.numeric}:
        raise ValueError("names a numeric column that the recipe does not declare")
    declared = {column.name: categories_of(column) for column in recipe.discrete}
    for name, reported in blob.categories.items():
        if name not in declared or not set(reported) <= set(declared[name]):
            raise ValueError("names a category that the recipe does not declare")
    check_additions(recipe, blob.additions)
    return blob


def categories_of(column: Categorical | Boolean) -> tuple[str, ...]:
    """Return the categories that a column can have."""
    return column.categories if isinstance(column, Categorical) else BOOLEAN_CATEGORIES


def combine(recipe: Recipe, blobs: Mapping[OrgId, bytes], *, withheld: bool = True) -> Scaling:
    """Aggregate the members' statistics. The result is identical on every machine and for any order of `blobs`.

    Invalid blobs are skipped, so that one member cannot fail the job for everyone. Raises `LearnerError` if no blob is
    valid, or if no member reports some column. With `withheld=False`, for local-only training, such a column is ignored
    instead. Private jobs ignore the blobs, and use the recipe's ranges and categories.
    """
    if recipe.privacy is not None:
        return _public_scaling(recipe)
    valid, notes = [], []
    for org in sorted(blobs):
        try:
            valid.append(read_blob(recipe, blobs[org]))
        except ValueError as error:
            notes.append(f"Ignored the statistics of member {org}: the message {error}.")
    if not valid:
        raise LearnerError("Cannot compute the feature scaling: no member sent valid statistics.")
    added = union([blob.additions for blob in valid])
    numeric: dict[str, tuple[float, float]] = {}
    categories: dict[str, tuple[str, ...]] = {}
    for column in dict.fromkeys((*recipe.inputs, *recipe.numeric)):
        if isinstance(column, Date):
            continue
        if isinstance(column, Numeric):
            member_moments = [blob.numeric[column.name] for blob in valid if column.name in blob.numeric]
            is_reported = bool(member_moments)
            numeric[column.name] = mean_and_scale(member_moments)
        else:
            reported = {category for blob in valid for category in blob.categories.get(column.name, ())}
            declared = tuple(name for name in categories_of(column) if name in reported)
            categories[column.name] = (*declared, *added.get(column.name, ()))
            # With a starting model, members report only declared categories, which an open column need not have.
            is_fixed = isinstance(column, Categorical) and column.open and recipe.start is not None
            is_reported = bool(categories[column.name]) or is_fixed
        if withheld and not is_reported and column.name not in recipe.sources:
            raise LearnerError(
                f"No member has {VALUES_MIN} values of the history feature {column.name}. If the logs are too short "
                "for it, remove that lag or window from [[recipe.history.features]]."
            )
        if withheld and not is_reported:
            raise LearnerError(
                f"No member has enough values in column {column.name}. Remove it from the recipe: at least one member "
                f"needs {VALUES_MIN} values in a numeric column, or {CATEGORY_ROWS_MIN} rows of one category."
            )
    return Scaling(numeric, categories, tuple(notes))


def _public_scaling(recipe: Recipe) -> Scaling:
    scales = {column.name: public_scale(column) for column in recipe.numeric}
    return Scaling(
        {name: (mean, max(scale, SPREAD_MIN)) for name, (mean, scale) in scales.items()},
        {column.name: categories_of(column) for column in recipe.discrete},
    )


def mean_and_scale(parts: Sequence[Moments]) -> tuple[float, float]:
    """Return a robust mean and scale for one column.

    Both are unweighted medians across members. With sums, one malicious member could shift them until everyone else's
    values became indistinguishable. Members that report no spread are ignored.
    """
    parts = [part for part in parts if part.spread]
    if not parts:
        return NEUTRAL_SCALING
    means = sorted(part.mean for part in parts)
    mean = (means[(len(means) - 1) // 2] + means[len(means) // 2]) / 2
    # Multiply instead of using `**`: the C library's pow() rounds differently across CPUs.
    squares = sorted(part.spread * part.spread + (part.mean - mean) * (part.mean - mean) for part in parts)
    return mean, max(math.sqrt(squares[len(squares) // 2]), SPREAD_MIN)


def has_small_batches(recipe: Recipe) -> bool:
    """Whether the job trains on batches below the usual minimum, as large examples such as 3D scans require."""
    is_small = (recipe.training.batch_rows or CATEGORY_ROWS_MIN) < CATEGORY_ROWS_MIN
    # In a private job, batches only limit memory, and the noise protects every row.
    return is_small and recipe.uses_load_data and not recipe.is_version_1 and recipe.privacy is None


def trained_batch_rows(recipe: Recipe) -> int | None:
    """The batch size with which the job trains, which is at least the usual minimum. None for all rows at once."""
    rows = recipe.training.batch_rows
    if rows is None or has_small_batches(recipe):
        return rows
    return max(rows, CATEGORY_ROWS_MIN)


def waived_protections(recipe: Recipe) -> list[str]:
    """Describe the small-group protections that do not apply, for a member that is asked to approve the job."""
    if recipe.evaluation is not None:
        return []
    lines = []
    if has_small_batches(recipe):
        template = (
            "the job trains on batches of {size}, so the minimum of {rows} examples per step does not apply: an update "
            "can be dominated by a single example, and reveal it"
        )
        lines.append(Message.of(template, size=recipe.training.batch_rows, rows=CATEGORY_ROWS_MIN))
    if (steps := recipe.training.steps_per_round) and (size := trained_batch_rows(recipe)) and recipe.privacy is None:
        template = (
            "each update comes from {steps:,} batches of {size:,}, which may be only some of your rows: it can then "
            "reveal a category or class with fewer than {rows} rows among them"
        )
        lines.append(Message.of(template, steps=steps, size=size, rows=CATEGORY_ROWS_MIN))
    if recipe.time_limit is not None and (steps := recipe.time_limit.steps_min):
        template = (
            "at the time limit, an update may come from only {steps:,} of a round's steps: it can then reveal a "
            "category or class with fewer than {rows} rows among their batches"
        )
        lines.append(Message.of(template, steps=steps, rows=CATEGORY_ROWS_MIN))
    if recipe.label is None and recipe.privacy is None and not recipe.family.is_resident:
        template = (
            "the job has no label, so classes with fewer than {rows} examples are not excluded from training: an "
            "update can reveal that you have such examples"
        )
        lines.append(Message.of(template, rows=CATEGORY_ROWS_MIN))
    if isinstance(recipe.label, Survival):
        template = (
            "a survival job trains on every event, however rare: if your data or a batch has fewer than {rows} "
            "events, an update can reveal those rows"
        )
        lines.append(Message.of(template, rows=CATEGORY_ROWS_MIN))
    return lines
