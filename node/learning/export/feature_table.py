"""The input of a forest's XGBoost export: the names of its features and categories, and their values for raw rows.

XGBoost matches a data frame's columns by name, but knows nothing of the recipe. So a feature keeps its column's name
only if the raw values are safe to pass. Otherwise XGBoost rejects a raw data frame, instead of misreading it: it would
take the marker -999 for a number, and version 3.2 takes an unknown category for the next one in alphabetical order.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import quote

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from node.base.atomic_files import PRIVATE, atomic_write
from node.base.buffers.views import Buffer
from node.base.ml.ports import LearnerError
from node.learning.data.anchors import anchors_of, offsets_of, scales_of, starts_of
from node.learning.data.codes import check_inputs
from node.learning.data.rows import MISSING, Rows, flags_of, untransformed
from node.learning.data.table import read_rows
from node.learning.spec.columns import Boolean, Column, Date, Numeric
from node.learning.spec.forest import Feature, Forest, feature_names
from node.learning.spec.modelfile import open_forest
from node.learning.spec.preprocessing import Preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.trees.matrix import matrix_of, notes_on_rare

BASE_MARGIN: Final = "base_margin"
"""The extra column of a relative forecast, and the argument in which XGBoost takes it."""
FORECAST_START: Final = "(start)"
FORECAST_SCALE: Final = "(scale)"
"""The extra columns of a forecast that corrects a naive rule, with which XGBoost's output becomes the forecast."""
_NAME_REPLACEMENTS: Final = str.maketrans({"[": "(", "]": ")", "<": "lt"})
"""XGBoost forbids these characters in feature names."""
_PART_NOTES: Final = {"month": "January is 0", "weekday": "Monday is 0"}
_UNKNOWN_CATEGORY: Final = "(unknown category)"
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


def feature_table(
    file: Buffer,
    data: Path,
    note: Callable[[str], None],
    *,
    read_as: Sequence[str] = (),
    for_onnx: bool = False,
) -> pa.Table:
    """Return the features of each row of `data`, as float32 and dictionary columns with nulls for missing values.

    With `for_onnx`, and for another model with history features, the result has the inputs of the ONNX export. The
    other arguments and the checks are those of `predict`. Raises `LearnerError`.
    """
    preprocessing, forest = open_forest(file)
    if forest is None and preprocessing.recipe.history is None:
        raise LearnerError("Only a tree model has a feature table. This model's ONNX export takes raw columns.")
    rows = read_rows(preprocessing.recipe, data, labelled=False, read_as=read_as, categories=preprocessing.categories)
    rare = () if forest is None else notes_on_rare(preprocessing.recipe, forest.features, rows)
    for line in (*rows.reading, *rows.notes, *rare):
        note(line)
    for line in check_inputs(preprocessing, rows):
        note(line)
    if forest is None or for_onnx:
        return pa.table(
            {column.name: _onnx_input(preprocessing, column, rows) for column in preprocessing.recipe.inputs}
        )
    matrix, columns = matrix_of(preprocessing.recipe, forest.features, rows), {}
    for exported, values in zip(exported_features(preprocessing.recipe, forest), matrix.T, strict=True):
        cells = pa.array(values, mask=np.isnan(values))
        if exported.categories:
            # Every category is listed, in the model's order: before version 3.1, XGBoost reads only the codes.
            cells = pa.DictionaryArray.from_arrays(cells.cast(pa.int32()), pa.array(exported.categories, pa.string()))
        columns[exported.name] = cells
    table = pa.table(columns)
    if (anchors := anchors_of(preprocessing.recipe, rows)) is None:
        return table
    # XGBoost rejects extra columns, so nobody can overlook them.
    if preprocessing.recipe.naive is not None:
        table = table.append_column(FORECAST_START, [starts_of(preprocessing, rows)])
        return table.append_column(FORECAST_SCALE, [scales_of(preprocessing.recipe, rows)])
    return table.append_column(BASE_MARGIN, [forest.base[0] + offsets_of(anchors, forest.base[0])])


def write_feature_table(table: pa.Table, out: Path) -> None:
    """Write a Parquet file that only its owner can read. Raises `OSError`."""
    with atomic_write(out, mode=PRIVATE) as file:
        pq.write_table(table, file)


def _onnx_input(preprocessing: Preprocessing, column: Column, rows: Rows) -> pa.Array:
    if isinstance(column, Numeric):
        return pa.array(untransformed(column, rows.numeric[column.name]))
    if isinstance(column, Date):
        return pa.array(rows.numeric[column.name])
    codes = rows.codes[column.name]
    if isinstance(column, Boolean):
        return pa.array(flags_of(codes))
    names = {rows.code_of(column, name): name for name in (*column.categories, *preprocessing.categories[column.name])}
    names[MISSING] = ""
    distinct, indices = np.unique(codes, return_inverse=True)
    return pa.array([names.get(code, _UNKNOWN_CATEGORY) for code in distinct.tolist()]).take(indices)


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
