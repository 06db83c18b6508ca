"""Rows to the model's inputs and to statistics: the one place that knows how a column becomes numbers.

A gap is 0 after standardising, that is the mean, and 1 in the column's own indicator, so that a column that is
wholly empty at one member neither stops it nor moves what the others learn about its values.
"""

from typing import Any, Final

import numpy as np

from node.base.ports import LearnerError
from node.learning.data.table import MISSING, Floats, Rows
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Numeric, Recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN, categories_of, write_blob

WEIGHT_MAX: Final = 10.0
"""How much a row may count, where rows count 1 on average."""
_TRUTH: Final = {"false": -1.0, "true": 1.0}

Matrix = np.ndarray[tuple[int, ...], np.dtype[np.float32]]
"""Features by row; or whatever a program reads, an entry for each example."""


def features_of(preparation: Preprocessing, rows: Rows) -> Matrix:
    """float32 of shape (rows, width): the columns in the recipe's order, each followed by its indicator of gaps.

    What a program read stays as it is.
    """
    if rows.examples is not None:
        return rows.examples
    matrix: Matrix = np.zeros((rows.count, preparation.width), np.float32)
    place = 0
    for column in preparation.recipe.columns:
        gaps: np.ndarray[Any, np.dtype[np.bool_]]
        if isinstance(column, Numeric):
            values = rows.numeric[column.name]
            gaps = np.isnan(values)
            standard = preparation.numeric[column.name]
            clip = preparation.recipe.clip
            scaled = np.clip((values - standard.mean) / standard.scale, -clip, clip)
            matrix[:, place] = np.where(gaps, 0.0, scaled)
            place += 1
        else:
            codes = rows.codes[column.name]
            gaps = codes == MISSING
            declared = categories_of(column)
            for category in preparation.categories[column.name]:
                here = codes == declared.index(category)
                if column.kind == "boolean":
                    matrix[here, place] = _TRUTH[category]
                else:
                    matrix[here, place] = 1.0
                    place += 1
            place += column.kind == "boolean"
        if column.indicate_missing:
            matrix[:, place] = gaps
            place += 1
    return matrix


def labels_of(preparation: Preprocessing, rows: Rows) -> Floats:
    """The labels as they are trained on: numbers are standardised like a column of numbers."""
    assert rows.labels is not None, "labelled rows have labels"
    label = preparation.recipe.label
    if not isinstance(label, Numeric):
        return rows.labels
    standard, clip = preparation.numeric[label.name], preparation.recipe.clip
    return np.clip((rows.labels - standard.mean) / standard.scale, -clip, clip)


def weights_of(recipe: Recipe, rows: Rows) -> Floats | None:
    """How much each labelled row counts, 1 on average and `WEIGHT_MAX` at most; None where all count alike."""
    assert rows.labels is not None, "labelled rows have labels"
    if rows.weights is None and not recipe.training.class_weights:
        return None
    found = np.ones(rows.count) if rows.weights is None else rows.weights
    if recipe.classes:
        of_class = np.array([recipe.training.class_weights.get(name, 1.0) for name in recipe.classes])
        found = found * of_class[rows.labels.astype(np.int64)]
    # An update would tell of a single row that counts as much as all others.
    counts: Floats = np.minimum(found / found.mean(), WEIGHT_MAX)
    return counts


def to_train_on(preparation: Preprocessing, rows: Rows) -> tuple[Matrix, Floats, Floats | None]:
    """Features, labels and weights of rows, without what an update would tell of a few. Raises `LearnerError`."""
    features, labels = features_of(preparation, rows), labels_of(preparation, rows)
    weights = weights_of(preparation.recipe, rows)
    if isinstance(preparation.recipe.label, Numeric):
        # A single odd label would move all weights as a single odd feature would.
        labels = without_small_groups(labels.astype(np.float32).reshape(-1, 1)).astype(np.float64).reshape(-1)
    kept = rows_to_train_on(preparation.recipe, labels)
    if not kept.all():
        features, labels = features[kept], labels[kept]
        weights = None if weights is None else weights[kept]
    return (features if rows.examples is not None else without_small_groups(features)), labels, weights


def rows_to_train_on(recipe: Recipe, labels: Floats) -> np.ndarray[tuple[int], np.dtype[np.bool_]]:
    """Which rows a member trains on with others: not those of a class that under five have.

    All weights move by such rows, and the update would show them whole. Raises `LearnerError` where none are left.
    """
    if isinstance(recipe.label, Numeric):
        kept = np.full(len(labels), len(labels) >= CATEGORY_ROWS_MIN)
    else:
        classes = labels.astype(np.int64)
        kept = np.bincount(classes)[classes] >= CATEGORY_ROWS_MIN
    if not kept.any():
        raise LearnerError(f"No label has {CATEGORY_ROWS_MIN} rows: training on so few would tell each of them.")
    return kept


def without_small_groups(features: Matrix) -> Matrix:
    """What a member trains on with others: where under five rows differ from the rest in a feature, all are alike.

    The update would else tell of them: the weight of a category moves at a member only if there are rows of it, and
    whether it has a feature is any member's word. Changes `features`.
    """
    middle = len(features) // 2
    for feature in features.T:
        common = np.partition(feature, middle)[middle]
        alike = np.count_nonzero(feature == common)
        if len(feature) - alike < CATEGORY_ROWS_MIN:
            # Of under ten rows the middle value may be that of a single one.
            feature[:] = common if alike >= CATEGORY_ROWS_MIN else 0.0
    return features


def statistics_of(recipe: Recipe, rows: Rows, *, withhold: bool = True) -> bytes:
    """The blob about these rows; see `statistics.write_blob`."""
    numeric = {}
    categories = {}
    for column in recipe.columns:
        if isinstance(column, Numeric):
            values = rows.numeric[column.name]
            numeric[column.name] = values[~np.isnan(values)].tolist()
        else:
            codes = rows.codes[column.name]
            declared = categories_of(column)
            counts = np.bincount(codes[codes >= 0], minlength=len(declared)).tolist()
            categories[column.name] = dict(zip(declared, counts, strict=True))
    if isinstance(recipe.label, Numeric) and rows.labels is not None:
        numeric[recipe.label.name] = rows.labels.tolist()
    return write_blob(numeric, categories, withhold=withhold)
