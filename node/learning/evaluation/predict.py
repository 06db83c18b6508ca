"""What a model file answers for raw rows, and how good that is, anywhere the file and the rows are."""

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
from node.learning.data.table import Floats, Rows, as_written
from node.learning.evaluation.metrics import Evaluation, evaluate, evaluate_classes, evaluate_numbers
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import Numeric, Program
from node.learning.training.model import Predictions, predictions
from node.tables import TableError, file_source, open_rows, open_writer, parse_read_as, with_output_types

PIECE_ROWS_MAX = 65_536
PIECE_VALUES_MAX = 1 << 26
"""float32 values of one layer, for the rows that are scored at a time: 256 MiB."""


@dataclass(frozen=True, slots=True)
class _OutputColumn:
    name: str
    meaning: str
    value: Callable[[Any], Any]
    """Computes the cell from one answer of `predict`."""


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
    """One answer per row of `data`, in its order; the label column may be absent.

    It is the probability of label 1; of a label of classes each one's probability, by name; else the number.
    `note` hears how the file was read, of unknown categories and empty columns. Raises `LearnerError`, also for a
    column that is far from what the model knows, unless it is `accepted`.
    """
    plan, parameters = _open(file)
    rows = read_rows(plan.recipe, data, labelled=False, read_as=read_as)
    for line in (*rows.reading, *rows.notes):
        note(line)
    require_ranges(outside_model(plan, rows), accepted)
    found: list[Any] = _predictions(plan, parameters, rows).tolist()
    classes = plan.recipe.classes
    return [dict(zip(classes, answer, strict=True)) for answer in found] if classes else found


def columns_of(found: Sequence[Any], file: bytes) -> dict[str, list[Any]]:
    """What `predict` found as columns to stand beside the rows. `meanings_of` explains them."""
    return {column.name: list(map(column.value, found)) for column in _output_columns(file)}


def meanings_of(file: bytes) -> dict[str, str]:
    """What each column of `columns_of` means, by its name."""
    return {column.name: column.meaning for column in _output_columns(file)}


def write_beside(
    columns: Mapping[str, Sequence[Any]], data: Path, out: Path, read_as: Sequence[str]
) -> tuple[str, ...]:
    """Write the rows of `data` to a new file with further columns, and return notes for the user.

    Raises `TableError`, `OSError`.
    """
    source = file_source(data)
    rows = open_rows(source, read_as=parse_read_as(read_as))
    table = pyarrow.Table.from_batches([batch.cells for batch in rows.batches])
    # A Parquet file declares its types: a text column of digits stays text.
    if source.kind != "parquet":
        table = with_output_types(table, rows.types, out)
    for name, cells in columns.items():
        if name in rows.names:
            raise TableError(f"{data} has a column {name} already, which the new one would hide: rename it")
        table = table.append_column(name, pyarrow.array(cells))
    with open_writer(out) as writer:
        for batch in table.to_batches():
            writer.write(batch)
    return writer.notes


def score(file: bytes, data: Path) -> tuple[list[int], list[float]]:
    """(labels, probabilities) of a label of 0 and 1 for the rows in order. Raises `LearnerError`."""
    plan, parameters = _open(file)
    truth, found = _labelled(plan, parameters, read_rows(plan.recipe, data, labelled=True))
    return [int(label) for label in truth], found.tolist()


def judge(file: bytes, data: Sequence[Path]) -> Evaluation:
    """How good the model's answers are for all labelled rows of these files. Raises `LearnerError`."""
    plan, parameters = _open(file)
    return evaluate_rows(plan, parameters, [read_rows(plan.recipe, path, labelled=True) for path in data])


def evaluate_rows(plan: Preprocessing, parameters: bytes, tables: Sequence[Rows]) -> Evaluation:
    """How good the answers are for all these labelled rows."""
    parts = [_labelled(plan, parameters, rows) for rows in tables]
    truth, found = (np.concatenate(every) for every in zip(*parts, strict=True))
    if plan.recipe.classes:
        return evaluate_classes(truth, found)
    return evaluate_numbers(truth, found) if isinstance(plan.recipe.label, Numeric) else evaluate(truth, found)


def _open(file: bytes) -> tuple[Preprocessing, bytes]:
    preparation, parameters = open_model(file)
    return read_preprocessing(preparation), parameters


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
            of_class("0", lambda answer: 1 - answer),
            of_class("1", float),
        ]
    return [
        _OutputColumn(f"{label}_predicted", "the most likely class", lambda answer: max(answer, key=answer.get)),
        _OutputColumn(
            f"{label}_probability",
            "the probability of the predicted class, whichever that is; to rank rows, use the column of one class",
            lambda answer: max(answer.values()),
        ),
        *(of_class(name, itemgetter(name)) for name in recipe.classes),
    ]


def _labelled(plan: Preprocessing, parameters: bytes, rows: Rows) -> tuple[Floats, Predictions]:
    assert rows.labels is not None, "labelled rows have labels"
    label = plan.recipe.label
    truth = as_written(label, rows.labels) if isinstance(label, Numeric) else rows.labels
    return truth, _predictions(plan, parameters, rows)


def _predictions(plan: Preprocessing, parameters: bytes, rows: Rows) -> Predictions:
    """In pieces: a model file of some hundred kilobytes may ask for thousands of values for each row."""
    widest = max(side for tensor in plan.layout for side in tensor.shape)
    step = min(PIECE_ROWS_MAX, max(1, PIECE_VALUES_MAX // widest))
    if isinstance(plan.recipe.model, Program):
        # What lies between its layers is not known; a batch of the training fits into memory.
        step = min(step, plan.recipe.training.batch_rows or step)
    found = []
    for start in range(0, rows.count, step):
        some = rows.part(slice(start, start + step))
        found.append(predictions(plan, parameters, features_of(plan, some)))
    return np.concatenate(found)
