"""Encodes rows as the inputs of trees."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from node.base.messages import Message
from node.learning.data.advice import examples_of, rows_have, unknown_categories
from node.learning.data.dates import date_part
from node.learning.data.rows import MISSING, Rows
from node.learning.spec.columns import Boolean, Categorical, Column
from node.learning.spec.forest import Feature
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import BOOLEAN_CATEGORIES


def matrix_of(recipe: Recipe, features: Sequence[Feature], rows: Rows) -> NDArray[np.float32]:
    """Return the values of `features`, of shape (rows, features), with NaN for missing ones. Columns are contiguous.

    Date parts count from 0: January, Monday and midnight.
    """
    columns = {column.name: column for column in recipe.inputs}
    matrix = np.empty((rows.count, len(features)), np.float32, order="F")
    for index, feature in enumerate(features):
        matrix[:, index] = _values(columns[feature.column], feature, rows)
    return matrix


def notes_on_rare(recipe: Recipe, features: Sequence[Feature], rows: Rows) -> list[str]:
    """Count the rows of each column whose category is not among its feature's."""
    categories = {feature.column: feature.categories or () for feature in features}
    notes = []
    for column in recipe.inputs:
        if isinstance(column, Categorical):
            known = [MISSING, *(rows.code_of(column, category) for category in categories[column.name])]
            if unseen := int(np.count_nonzero(~np.isin(rows.codes[column.name], known))):
                examples = examples_of(rows.counts_except(column, categories[column.name]), categories[column.name])
                text = Message.of(
                    "{rows_have} a category that was absent or rare in training, which counts as missing",
                    rows_have=rows_have(unseen),
                )
                notes.append(unknown_categories(column.name, unseen, rows.count, text + examples))
    return notes


def _values(column: Column, feature: Feature, rows: Rows) -> NDArray[np.float64]:
    if isinstance(column, Boolean):
        codes = rows.codes[column.name]
        return np.where(codes == MISSING, np.nan, codes == BOOLEAN_CATEGORIES.index("true"))
    if isinstance(column, Categorical):
        assert feature.categories is not None
        known = [rows.code_of(column, category) for category in feature.categories]
        # The last entry is for all other codes, including the negative ones.
        indices = np.full(max(known, default=0) + 2, np.nan)
        indices[known] = np.arange(len(known))
        return np.asarray(indices[np.clip(rows.codes[column.name], -1, len(indices) - 1)])
    values = rows.numeric[column.name]
    if feature.part is None:
        return values
    is_missing = np.isnan(values)
    return np.where(is_missing, np.nan, date_part(feature.part, np.where(is_missing, 0.0, values)))
