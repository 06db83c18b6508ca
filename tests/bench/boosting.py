"""The baseline that a data scientist would run alone: scikit-learn's gradient boosting with its default settings."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np
from sklearn.ensemble import HistGradientBoostingClassifier, HistGradientBoostingRegressor
from sklearn.metrics import r2_score, roc_auc_score
from threadpoolctl import threadpool_limits

from node.learning.data.dates import date_part
from node.learning.data.examples import read_all_rows
from node.learning.data.rows import Rows, untransformed
from node.learning.spec.columns import Date, Numeric
from node.learning.spec.recipe import Recipe

CATEGORIES_MAX = 255
"""scikit-learn's limit. A column with more is treated as ordinal."""


def boosting_score(recipe: Recipe, train: Sequence[Path], test: Sequence[Path], seed: int) -> float:
    """Fit on the recipe's columns of all rows in `train`, and return the R² or the (macro) AUC on `test`."""
    # Reading the files together gives the categories of an open column the same codes in both sets.
    rows, count = read_all_rows(recipe, [*train, *test]), read_all_rows(recipe, train).count
    inputs, is_categorical = _inputs(recipe, rows)
    # scikit-learn cannot bin a column without values.
    has_values = ~np.isnan(inputs[:count]).all(0)
    inputs, options = inputs[:, has_values], {"categorical_features": is_categorical[has_values], "random_state": seed}
    with threadpool_limits(1):
        if isinstance(recipe.label, Numeric):
            labels = untransformed(recipe.label, rows.labels)
            model = HistGradientBoostingRegressor(**options).fit(inputs[:count], labels[:count])
            return float(r2_score(labels[count:], model.predict(inputs[count:])))
        model = HistGradientBoostingClassifier(**options).fit(inputs[:count], rows.labels[:count])
        probabilities = dict(zip(model.classes_, model.predict_proba(inputs[count:]).T, strict=True))
    labels = rows.labels[count:]
    unseen = np.zeros(len(labels))
    return float(np.mean([roc_auc_score(labels == each, probabilities.get(each, unseen)) for each in set(labels)]))


def _inputs(recipe: Recipe, rows: Rows) -> tuple[np.ndarray, np.ndarray]:
    """The unscaled columns with NaN for missing values, and which of them are categorical."""
    columns = []
    for column in recipe.columns:
        if isinstance(column, Numeric):
            columns.append((rows.numeric[column.name], False))
        elif isinstance(column, Date):
            seconds = rows.numeric[column.name]
            parts = (date_part(part, np.nan_to_num(seconds)) for part in column.parts)
            columns += [(np.where(np.isnan(seconds), np.nan, values), False) for values in parts]
        else:
            codes = rows.codes[column.name]
            columns.append((np.where(codes < 0, np.nan, codes), len(np.unique(codes)) <= CATEGORIES_MAX))
    return np.column_stack([values for values, _ in columns]), np.array([flag for _, flag in columns])
