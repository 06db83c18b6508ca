"""Encodes rows as model inputs, and computes their column statistics.

A missing value becomes 0 after standardization (mean imputation) and sets the column's indicator to 1. A member with an
entirely empty column can therefore train without affecting the weights for that column's values.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

import numpy as np

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.data.additions import additions_of
from node.learning.data.anchors import scales_of, targets_of
from node.learning.data.arrays import Floats, Indices
from node.learning.data.binning import merge_sparse_bins, merge_sparse_bins_of
from node.learning.data.dates import date_part
from node.learning.data.rows import MISSING, Rows
from node.learning.data.survival import rows_to_hide_among
from node.learning.data.target_scaling import TargetScaling
from node.learning.spec.columns import PART_SIZES, Date, Numeric, Survival
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN, categories_of, write_blob

if TYPE_CHECKING:
    # For annotations only: this module must not load torch.
    from node.learning.data.datasets import Examples

WEIGHT_MAX: Final = 10.0
"""Cap on sample weights, after normalizing their mean to 1."""
MATRIX_BYTES_MAX: Final = 256 << 20
"""Larger training features are encoded again in each epoch instead of being kept in memory."""
BLOCK_ROWS: Final = 8192
"""How many rows of `LazyFeatures` to encode at once."""
_BOOLEAN_VALUES: Final = {"false": -1.0, "true": 1.0}

Matrix = np.ndarray[tuple[int, ...], np.dtype[np.float32]]
"""Model inputs, with examples along the first axis."""


@dataclass(frozen=True, slots=True)
class LazyFeatures:
    """A table's features, encoded when they are indexed. One-hot encoding can make them far larger than the table."""

    preprocessing: Preprocessing
    rows: Rows
    overrides: Mapping[int, Matrix] = field(default_factory=dict)
    """Every row's value of the features that suppression changes, by index."""

    def __len__(self) -> int:
        return self.rows.count

    def __getitem__(self, indices: Indices | slice) -> Matrix:
        selection = np.arange(*indices.indices(len(self))) if isinstance(indices, slice) else indices
        matrix = _encode(self.preprocessing, self.rows.part(selection))
        for index, column in self.overrides.items():
            matrix[:, index] = column[selection]
        return matrix

    def blocks(self) -> Iterator[Matrix]:
        """Yield all rows in order, `BLOCK_ROWS` at a time."""
        return (self[start : start + BLOCK_ROWS] for start in range(0, len(self), BLOCK_ROWS))

    def without_rare_values(self) -> "LazyFeatures":
        """Apply `merge_sparse_bins` and `suppress_rare_values` without building the whole matrix."""
        merged = replace(self, overrides=self._merged_bins())
        # If nearly all rows have one value, it is also the median of the first block.
        first = merged[:BLOCK_ROWS]
        common = np.sort(first, axis=0)[len(first) // 2]
        counts = np.zeros(len(common), np.int64)
        for block in merged.blocks():
            counts += np.count_nonzero(block == common, axis=0)
        values = np.where(counts >= CATEGORY_ROWS_MIN, common, 0.0)
        rare = np.flatnonzero(len(self) - counts < CATEGORY_ROWS_MIN).tolist()
        constants = {index: np.broadcast_to(np.float32(values[index]), len(self)) for index in rare}
        return replace(self, overrides={**merged.overrides, **constants})

    def _merged_bins(self) -> dict[int, Matrix]:
        if not self.preprocessing.recipe.bins:
            return {}
        indices = list(self.preprocessing.numeric_features)
        columns = np.concatenate([block[:, indices] for block in self.blocks()]).T
        for column in columns:
            merge_sparse_bins_of(column, self.preprocessing.recipe)
        return dict(zip(indices, columns, strict=True))


Features: TypeAlias = "Matrix | LazyFeatures | Examples"


def features_of(preprocessing: Preprocessing, rows: Rows) -> "Matrix | Examples":
    """Return float32 features of shape (rows, width), in recipe order, each column followed by its missing indicator.

    Examples from `load_data` are not read. They only get the scaling for their regression targets.
    """
    if rows.examples is not None:
        examples = cast("Examples", rows.examples)
        if not isinstance(label := preprocessing.recipe.label, Numeric):
            return examples
        target, limit = preprocessing.numeric[label.name], _target_limit(preprocessing.recipe)
        return replace(examples, scaling=TargetScaling(target.mean, target.scale, -limit, limit))
    return _encode(preprocessing, rows)


def _encode(preprocessing: Preprocessing, rows: Rows) -> Matrix:
    matrix: Matrix = np.zeros((rows.count, preprocessing.width), np.float32)
    index = 0
    for column in preprocessing.recipe.inputs:
        is_missing: np.ndarray[Any, np.dtype[np.bool_]]
        if isinstance(column, Numeric):
            values = rows.numeric[column.name]
            is_missing = np.isnan(values)
            scaling = preprocessing.numeric[column.name]
            clip = preprocessing.recipe.clip
            scaled = np.clip((values - scaling.mean) / scaling.scale, -clip, clip)
            matrix[:, index] = np.where(is_missing, 0.0, scaled)
            index += 1
        elif isinstance(column, Date):
            seconds = rows.numeric[column.name]
            is_missing = np.isnan(seconds)
            for part in column.parts:
                matrix[~is_missing, index + date_part(part, seconds[~is_missing])] = 1.0
                index += PART_SIZES[part]
        else:
            codes = rows.codes[column.name]
            is_missing = codes == MISSING
            for category in preprocessing.categories[column.name]:
                matches = codes == rows.code_of(column, category)
                if column.kind == "boolean":
                    matrix[matches, index] = _BOOLEAN_VALUES[category]
                else:
                    matrix[matches, index] = 1.0
                    index += 1
            index += column.kind == "boolean"
        if column.indicate_missing:
            matrix[:, index] = is_missing
            index += 1
    return matrix


def lazy_features_of(preprocessing: Preprocessing, rows: Rows) -> Features:
    """Like `features_of`, for a single pass over the rows."""
    return LazyFeatures(preprocessing, rows) if rows.examples is None else features_of(preprocessing, rows)


def labels_of(preprocessing: Preprocessing, rows: Rows) -> Floats | None:
    """Return the training targets. Unless they are raw, numeric ones are standardized and clipped like inputs."""
    label = preprocessing.recipe.label
    if rows.labels is None or not isinstance(label, Numeric):
        return rows.labels
    scaling, limit = preprocessing.numeric[label.name], _target_limit(preprocessing.recipe)
    # A row without an anchor has no change to learn from.
    targets = np.nan_to_num(targets_of(preprocessing.recipe, rows, rows.labels), nan=scaling.mean)
    return np.clip((targets - scaling.mean) / scaling.scale, -limit, limit)


def _target_limit(recipe: Recipe) -> float:
    return np.inf if recipe.has_raw_targets else recipe.clip


def weights_of(recipe: Recipe, rows: Rows) -> Floats | None:
    """Return sample weights, normalized to mean 1 and capped at `WEIGHT_MAX`, or None if the job has no weights.

    A private job gets the rows' own weights, without class weights: see `training.private_weights`.
    """
    if recipe.training.class_weights and rows.labels is None:
        raise LearnerError("class_weights needs one class per example. For masks, weight the classes in `loss`.")
    if recipe.privacy is not None:
        # Normalizing would let one row change how the others count.
        return rows.weights
    if rows.weights is None and not recipe.training.class_weights and recipe.naive is None:
        return None
    weights = np.ones(rows.count) if rows.weights is None else rows.weights
    if recipe.naive is not None:
        weights = weights * scales_of(recipe, rows)
    if recipe.training.class_weights and rows.labels is not None:
        class_weights = np.array([recipe.training.class_weights.get(name, 1.0) for name in recipe.classes])
        weights = weights * class_weights[rows.labels.astype(np.int64)]
    return capped(weights, weights.mean())


def capped(weights: Floats, mean: float) -> Floats:
    """Return weights in multiples of a mean. Without the cap, one heavy row could dominate an update and show in it."""
    return np.minimum(weights / (mean or 1.0), WEIGHT_MAX)


def training_data(preprocessing: Preprocessing, rows: Rows) -> tuple[Features, Floats | None, Floats | None]:
    """Return features, labels and weights, with small groups suppressed for privacy. Raises `LearnerError`."""
    features, labels = _training_features(preprocessing, rows), labels_of(preprocessing, rows)
    weights = weights_of(preprocessing.recipe, rows)
    if preprocessing.recipe.privacy is not None:
        # Suppression would let one row change how the others count. The noise protects small groups instead.
        return features, labels, weights
    if labels is None:
        require_enough_examples(rows.count)
        return features, None, weights
    if isinstance(preprocessing.recipe.label, Numeric):
        # A rare label value would show in the update, just like a rare feature value.
        labels = suppress_rare_values(labels.astype(np.float32).reshape(-1, 1)).astype(np.float64).reshape(-1)
        if not isinstance(features, np.ndarray | LazyFeatures) and labels.min() == labels.max():
            features = replace(features, scaling=TargetScaling(0.0, 1.0, labels[0], labels[0]))
    if isinstance(preprocessing.recipe.label, Survival):
        assert isinstance(features, np.ndarray), "a survival job has columns, which are encoded at once"
        require_enough_examples(rows.count)
        # Events are all kept: they are the only signal. Rows that are in no risk set cannot hide a rare value.
        _suppress(preprocessing, features)
        if not (counted := rows_to_hide_among(labels)).all():
            features[counted] = _suppress(preprocessing, features[counted])
        return features, labels, weights
    is_trainable = rows_to_train_on(preprocessing.recipe, labels)
    if not is_trainable.all():
        if isinstance(features, LazyFeatures):
            features = replace(features, rows=rows.part(np.flatnonzero(is_trainable)))
        else:
            features = features[is_trainable]
        labels, weights = labels[is_trainable], None if weights is None else weights[is_trainable]
    if isinstance(features, LazyFeatures):
        return features.without_rare_values(), labels, weights
    return (_suppress(preprocessing, features) if isinstance(features, np.ndarray) else features), labels, weights


def _suppress(preprocessing: Preprocessing, features: Matrix) -> Matrix:
    merge_sparse_bins(preprocessing, features)
    return suppress_rare_values(features)


def _training_features(preprocessing: Preprocessing, rows: Rows) -> Features:
    recipe = preprocessing.recipe
    is_large = rows.examples is None and 4 * rows.count * preprocessing.width > MATRIX_BYTES_MAX
    # Full-batch training needs the whole matrix anyway, and so does the suppression in a survival job.
    needs_matrix = isinstance(recipe.label, Survival) or (recipe.training.batch_rows is None and recipe.privacy is None)
    return LazyFeatures(preprocessing, rows) if is_large and not needs_matrix else features_of(preprocessing, rows)


def require_enough_examples(count: int) -> None:
    """Raise `LearnerError` if a member has too few examples to train on."""
    if count < CATEGORY_ROWS_MIN:
        raise LearnerError(
            f"Too few examples to train on ({count}): at least {CATEGORY_ROWS_MIN} are needed, "
            "or an update could reveal them."
        )


def rows_to_train_on(recipe: Recipe, labels: Floats) -> np.ndarray[tuple[int], np.dtype[np.bool_]]:
    """Return a mask that excludes classes with fewer than five rows, which an update could reveal.

    Raises `LearnerError` if no rows remain.
    """
    if isinstance(recipe.label, Numeric):
        is_trainable = np.full(len(labels), len(labels) >= CATEGORY_ROWS_MIN)
    else:
        classes = labels.astype(np.int64)
        is_trainable = np.bincount(classes)[classes] >= CATEGORY_ROWS_MIN
    if not is_trainable.any():
        raise LearnerError(
            Message.of(
                "Too few rows to train on: at least one label needs {count} rows, or an update could reveal them.",
                count=CATEGORY_ROWS_MIN,
            )
        )
    return is_trainable


def suppress_rare_values(features: Matrix) -> Matrix:
    """Make a feature constant if fewer than five rows differ from the rest. Modifies `features` in place.

    Otherwise the update could reveal those rows: a category's weight changes only at members that have rows of it, and
    any participant can cause a category to get a feature.
    """
    middle = len(features) // 2
    for feature in features.T:
        common = np.partition(feature, middle)[middle]
        common_count = np.count_nonzero(feature == common)
        if len(feature) - common_count < CATEGORY_ROWS_MIN:
            # With fewer than ten rows, the median itself may be a rare value.
            feature[:] = common if common_count >= CATEGORY_ROWS_MIN else 0.0
    return features


def statistics_of(recipe: Recipe, rows: Rows, *, withhold: bool = True) -> bytes:
    """Return the encoded statistics of these rows. With `withhold`, small groups are suppressed."""
    if recipe.privacy is not None:
        return write_blob({}, {})
    numeric = {}
    categories = {}
    for column in recipe.inputs:
        if isinstance(column, Numeric):
            values = rows.numeric[column.name]
            numeric[column.name] = values[~np.isnan(values)]
        elif not isinstance(column, Date):
            codes = rows.codes[column.name]
            declared = categories_of(column)
            counts = np.bincount(codes[codes >= 0], minlength=len(declared)).tolist()
            categories[column.name] = dict(zip(declared, counts[: len(declared)], strict=True))
    if isinstance(recipe.label, Numeric) and rows.labels is not None:
        targets = targets_of(recipe, rows, rows.labels)
        numeric[recipe.label.name] = targets[~np.isnan(targets)]
    return write_blob(numeric, categories, additions_of(recipe, rows), withhold=withhold)
