"""Applies a model file to raw rows, for prediction and evaluation."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from operator import itemgetter
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow

from node.learning.data.examples import read_rows
from node.learning.data.features import features_of
from node.learning.data.range_errors import require_ranges
from node.learning.data.ranges import outside_model
from node.learning.data.table import Floats, Rows, untransformed
from node.learning.evaluation.metrics import Evaluation, evaluate, evaluate_classes, evaluate_numbers
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import Numeric, Program
from node.learning.training.model import Predictions, predictions
from node.tables import TableError, file_source, open_rows, open_writer, parse_read_as, with_output_types

CHUNK_ROWS_MAX = 65_536
CHUNK_VALUES_MAX = 1 << 26
"""Limit on one layer's float32 activations for a chunk of rows (256 MiB)."""


@dataclass(frozen=True, slots=True)
class _OutputColumn:
    name: str
    meaning: str
    value: Callable[[Any], Any]
    """Computes the cell from one row's result of `predict`."""


def _ignore(note: str) -> None:
    pass


def predict(
    file: bytes,
    data: Path,
    note: Callable[[str], None] = _ignore,
    *,
    accepted: Collection[str] = (),
    read_as: Sequence[str] = (),
) -> list[Any]:
    """Predict each row of a data file.

    Args:
        file: The contents of a model file.
        data: The data file. It needs no label column.
        note: Called with each note about parsing, unknown categories or empty columns.
        accepted: Columns to use even if they are far from the training distribution.
        read_as: Parsing options, as given to `--read-as`.

    Returns:
        For each row in order: the probability of label 1, a dict of probabilities by class, or a regression value.

    Raises:
        LearnerError: The model or the data is invalid, or a column that is not in `accepted` is out of range.
    """
    preprocessing, parameters = _open(file)
    rows = read_rows(preprocessing.recipe, data, labelled=False, read_as=read_as)
    for line in (*rows.reading, *rows.notes):
        note(line)
    require_ranges(outside_model(preprocessing, rows), accepted)
    outputs: list[Any] = _predictions(preprocessing, parameters, rows).tolist()
    classes = preprocessing.recipe.classes
    return [dict(zip(classes, output, strict=True)) for output in outputs] if classes else outputs


def columns_of(outputs: Sequence[Any], file: bytes) -> dict[str, list[Any]]:
    """Convert the result of `predict` to output columns, which `column_descriptions` describes."""
    return {column.name: list(map(column.value, outputs)) for column in _output_columns(file)}


def column_descriptions(file: bytes) -> dict[str, str]:
    """Return a description of each output column, by name."""
    return {column.name: column.meaning for column in _output_columns(file)}


def write_with_predictions(
    columns: Mapping[str, Sequence[Any]], data: Path, out: Path, read_as: Sequence[str]
) -> tuple[str, ...]:
    """Write the rows of `data` to `out` with `columns` appended, and return notes for the user.

    Raises `TableError` or `OSError`.
    """
    source = file_source(data)
    rows = open_rows(source, read_as=parse_read_as(read_as))
    table = pyarrow.Table.from_batches([batch.cells for batch in rows.batches])
    # A Parquet file declares its types: a text column of digits stays text.
    if source.kind != "parquet":
        table = with_output_types(table, rows.types, out)
    for name, cells in columns.items():
        if name in rows.names:
            raise TableError(f"{data} already has a column {name}, which conflicts with a prediction column: rename it")
        table = table.append_column(name, pyarrow.array(cells))
    with open_writer(out) as writer:
        for batch in table.to_batches():
            writer.write(batch)
    return writer.notes


def score(file: bytes, data: Path) -> tuple[list[int], list[float]]:
    """Return (labels, probabilities) in row order, for a model with a 0/1 label. Raises `LearnerError`."""
    preprocessing, parameters = _open(file)
    targets, outputs = _targets_and_predictions(
        preprocessing, parameters, read_rows(preprocessing.recipe, data, labelled=True)
    )
    return [int(label) for label in targets], outputs.tolist()


def judge(file: bytes, data: Sequence[Path]) -> Evaluation:
    """Evaluate a model file on the rows of these files. Raises `LearnerError`."""
    preprocessing, parameters = _open(file)
    return evaluate_rows(
        preprocessing, parameters, [read_rows(preprocessing.recipe, path, labelled=True) for path in data]
    )


def evaluate_rows(preprocessing: Preprocessing, parameters: bytes, tables: Sequence[Rows]) -> Evaluation:
    """Evaluate parameters on labelled rows, with the metrics that suit the label type."""
    parts = [_targets_and_predictions(preprocessing, parameters, rows) for rows in tables]
    targets, outputs = (np.concatenate(arrays) for arrays in zip(*parts, strict=True))
    if preprocessing.recipe.classes:
        return evaluate_classes(targets, outputs)
    return (
        evaluate_numbers(targets, outputs)
        if isinstance(preprocessing.recipe.label, Numeric)
        else evaluate(targets, outputs)
    )


def _open(file: bytes) -> tuple[Preprocessing, bytes]:
    preprocessing_json, parameters = open_model(file)
    return read_preprocessing(preprocessing_json), parameters


def _output_columns(file: bytes) -> list[_OutputColumn]:
    recipe = _open(file)[0].recipe
    label = recipe.label_name

    def of_class(name: str, value: Callable[[Any], float]) -> _OutputColumn:
        return _OutputColumn(f"{label}_probability_{name}", f"the probability that {label} is {name}", value)

    if isinstance(recipe.label, Numeric):
        return [_OutputColumn(f"{label}_predicted", f"the predicted value of {label}", float)]
    if not recipe.classes:
        return [
            _OutputColumn(f"{label}_probability", f"the probability that {label} is 1", float),
            of_class("0", lambda output: 1 - output),
            of_class("1", float),
        ]
    return [
        _OutputColumn(f"{label}_predicted", "the most likely class", lambda output: max(output, key=output.get)),
        _OutputColumn(
            f"{label}_probability",
            "the probability of the predicted class; to rank rows, use the column of a specific class",
            lambda output: max(output.values()),
        ),
        *(of_class(name, itemgetter(name)) for name in recipe.classes),
    ]


def _targets_and_predictions(preprocessing: Preprocessing, parameters: bytes, rows: Rows) -> tuple[Floats, Predictions]:
    assert rows.labels is not None, "labelled rows have labels"
    label = preprocessing.recipe.label
    targets = untransformed(label, rows.labels) if isinstance(label, Numeric) else rows.labels
    return targets, _predictions(preprocessing, parameters, rows)


def _predictions(preprocessing: Preprocessing, parameters: bytes, rows: Rows) -> Predictions:
    """Predict in chunks to bound memory: even a small model can have thousands of activations per row."""
    widest = max(size for tensor in preprocessing.layout for size in tensor.shape)
    step = min(CHUNK_ROWS_MAX, max(1, CHUNK_VALUES_MAX // widest))
    if isinstance(preprocessing.recipe.model, Program):
        # A program's activation sizes are unknown, but a training batch is known to fit in memory.
        step = min(step, preprocessing.recipe.training.batch_rows or step)
    outputs = []
    for start in range(0, rows.count, step):
        chunk = rows.part(slice(start, start + step))
        outputs.append(predictions(preprocessing, parameters, features_of(preprocessing, chunk)))
    return np.concatenate(outputs)
