"""Converts raw rows to the inputs of a model's XGBoost or ONNX export, for `lepton model features`."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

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
from node.learning.evaluation.series.fallback import with_fallback
from node.learning.export.feature_table import BASE_MARGIN, FORECAST_SCALE, FORECAST_START, exported_features
from node.learning.spec.columns import Boolean, Column, Date, Numeric
from node.learning.spec.modelfile import open_forest, open_model
from node.learning.spec.preprocessing import Preprocessing
from node.learning.trees.matrix import matrix_of, notes_on_rare

_UNKNOWN_CATEGORY: Final = "(unknown category)"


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
    rows = with_fallback((preprocessing, open_model(file)[1]), rows, rows, note)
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
