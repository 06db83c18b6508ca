"""Applies a model file to raw rows, for prediction and evaluation."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from operator import itemgetter
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow

from node.base.buffers.views import Buffer
from node.base.csv_formulas import INNER_FORMULA
from node.base.messages import Message
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.base.table_formats import table_kind
from node.learning.backends import backend_for
from node.learning.data.arrays import Indices
from node.learning.data.codes import check_inputs
from node.learning.data.examples import read_all_rows, read_rows
from node.learning.data.rows import Rows
from node.learning.evaluation.outputs import flat_columns
from node.learning.evaluation.scoring import evaluate_rows
from node.learning.evaluation.series.fallback import with_fallback
from node.learning.evaluation.series.future import read_future
from node.learning.evaluation.series.future_notes import future_notes, unit_warnings
from node.learning.evaluation.series.intervals import KNOWN_LABELS_MIN, calibrate_on_latest
from node.learning.evaluation.series.periods import history_notes
from node.learning.evaluation.thresholds import Threshold
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.trees import Trees
from node.tables import TableError, TableSource, file_source, open_rows, open_writer, parse_read_as, with_output_types
from node.tables.text_format import TextFormat
from node.tables.verbatim import verbatim_rows


@dataclass(frozen=True, slots=True)
class _OutputColumn:
    name: str
    meaning: str
    value: Callable[[Any], Any]
    """Computes the cell from one row's result of `predict`."""


def _ignore(note: str) -> None:
    pass


def predict(
    file: Buffer,
    data: Path,
    note: Callable[[str], None] = _ignore,
    *,
    read_as: Sequence[str] = (),
    future: bool = False,
) -> list[Any]:
    """Predict each row of a data file.

    Args:
        file: The contents of a model file.
        data: The data file. It needs no label column, unless the model forecasts from the label's history.
        note: Called with each note about the data. The caller must apply the outcomes of the findings among them.
        read_as: Parsing options, as given to `--read-as`.
        future: Whether to predict the rows of `read_future` instead.

    Returns:
        For each row in order: the probability of label 1, a dict of probabilities by class, a regression value or a
        risk score. For tensor targets, arrays replace the numbers. Without a label, it is the program's output.
        An example that the program's `collate` drops gets None.

    Raises:
        LearnerError: The model or the data is invalid.
    """
    preprocessing, _ = model = _open(file)
    recipe, backend = preprocessing.recipe, backend_for(preprocessing.recipe)
    rows, selected = _read(preprocessing, data, read_as, future=future)
    for line in _input_notes(model, rows, selected):
        note(line)
    if future:
        for line in (*future_notes(recipe, rows, selected), *unit_warnings(preprocessing, rows, selected)):
            note(line)
    if setting := _class_weighting(recipe):
        note(
            Message.of(
                "these probabilities are not calibrated: the model was trained with {setting}, so it "
                "overstates the classes that have more weight. Use them to rank rows, or train without it to "
                "estimate risks",
                setting=setting,
            )
        )
    predicted = rows.part(selected) if future else rows
    outputs = backend.predict(model, with_fallback(model, rows, predicted, note), note)
    if recipe.label is None:
        return list(outputs)
    classes = recipe.classes
    return [None if output is None else _for_user(classes, output) for output in outputs]


def notes_on_rows(file: Buffer, data: Path) -> list[str]:
    """The notes that `predict` has about these rows before it runs the model. Raises `LearnerError`."""
    preprocessing, _ = model = _open(file)
    rows, selected = _read(preprocessing, data, (), future=False)
    return _input_notes(model, rows, selected)


def _input_notes(model: tuple[Preprocessing, Buffer], rows: Rows, selected: Indices) -> list[str]:
    preprocessing, _ = model
    recipe = preprocessing.recipe
    return [
        *rows.reading,
        *rows.notes,
        *backend_for(recipe).notes_on_categories(model, rows),
        *check_inputs(preprocessing, rows),
        *history_notes(recipe, rows, selected, "their predictions may be poor", shows_ids=True),
    ]


def interval_columns(
    file: Buffer,
    data: Path,
    forecasts: Sequence[float],
    level: float,
    note: Callable[[str], None],
    *,
    read_as: Sequence[str] = (),
    future: bool = False,
) -> tuple[dict[str, list[float | None]], dict[str, str]]:
    """Return the bounds of the `forecasts` of `predict` as columns, and their descriptions. Raises `LearnerError`."""
    preprocessing, _ = model = _open(file)
    rows, selected = _read(preprocessing, data, read_as, future=future)
    calibration = calibrate_on_latest(model, rows, level, note)
    bounds = calibration.bounds(preprocessing.recipe, rows.part(selected), np.array(forecasts))
    if unbounded := np.count_nonzero(np.isnan(bounds[0])):
        note(
            f"no interval for {unbounded:,} of {len(selected):,} rows, whose series had under {KNOWN_LABELS_MIN} labels"
        )
    columns, meanings = {}, {}
    for side, values in zip(("lower", "upper"), bounds, strict=True):
        name = f"{preprocessing.recipe.label_name}_{side}"
        columns[name] = pyarrow.array(values, from_pandas=True).to_pylist()
        meanings[name] = f"the {side} bound of the {100 * level:g}% prediction interval"
    return columns, meanings


def _read(preprocessing: Preprocessing, data: Path, read_as: Sequence[str], *, future: bool) -> tuple[Rows, Indices]:
    """A file's rows, and the positions of those to predict."""
    recipe, categories = preprocessing.recipe, preprocessing.categories
    if future:
        return read_future(recipe, data, read_as, categories)
    rows = read_rows(recipe, data, labelled=False, read_as=read_as, categories=categories)
    return rows, np.arange(rows.count)


def _class_weighting(recipe: Recipe) -> str | None:
    """The setting that gives the classes unequal weights, if any."""
    if isinstance(recipe.model, Trees):
        if recipe.model.scale_pos_weight != 1:
            return f"scale_pos_weight = {recipe.model.scale_pos_weight:g}"
        weights = recipe.model.class_weights
    else:
        if recipe.training.positive_weight != 1:
            return f"positive_weight = {recipe.training.positive_weight:g}"
        weights = recipe.training.class_weights
    distinct = {weights.get(name, 1.0) for name in recipe.classes}
    return "class_weights" if len(distinct) > 1 else None


def _for_user(classes: Sequence[str], output: Any) -> Any:
    # Only maps of probabilities, such as masks, stay arrays.
    output = output.tolist() if output.ndim == bool(classes) else output
    return dict(zip(classes, output, strict=True)) if classes else output


def columns_of(outputs: Sequence[Any], file: Buffer, threshold: Threshold | None = None) -> dict[str, list[Any]]:
    """Convert the result of `predict` to output columns. There are none for outputs such as images.

    Raises `LearnerError` if `threshold` cannot apply to the outputs.
    """
    present = [output for output in outputs if output is not None]
    columns = _columns_of(present, file, threshold)
    if len(present) == len(outputs):
        return columns
    cells = {name: iter(column) for name, column in columns.items()}
    return {name: [None if output is None else next(cells[name]) for output in outputs] for name in columns}


def _columns_of(outputs: Sequence[Any], file: Buffer, threshold: Threshold | None) -> dict[str, list[Any]]:
    recipe = _open(file)[0].recipe
    if recipe.label is None:
        return flat_columns("prediction", outputs or [None]) or {}
    if _are_arrays(outputs):
        if threshold is not None:
            raise LearnerError(
                Message.of("A threshold needs one probability per row, but this model predicts arrays. Remove it.")
            )
        return flat_columns(f"{recipe.label_name}_probability", outputs) or {}
    return {column.name: list(map(column.value, outputs)) for column in _output_columns(file, threshold)}


def column_descriptions(file: Buffer, threshold: Threshold | None = None) -> dict[str, str]:
    """Return a description of each output column of a model that predicts one label per row, by name."""
    return {column.name: column.meaning for column in _output_columns(file, threshold)}


def write_with_predictions(
    columns: Mapping[str, Sequence[Any]],
    data: Path | TableSource,
    out: Path,
    read_as: Sequence[str],
    keep: Sequence[str] = (),
    *,
    keep_format: bool = False,
) -> tuple[str, ...]:
    """Write the rows of `data` to `out` with `columns` appended, and return notes for the user.

    `keep` names the columns of `data` to write; by default, all. For `keep_format`, see `Predictions.write`.
    Raises `TableError` or `OSError`.
    """
    source = file_source(data) if isinstance(data, Path) else data
    hints = parse_read_as(read_as)
    rows = open_rows(source, for_analysis=True, read_as=hints)
    text_format = TextFormat() if keep_format else None
    if keep_format and source.kind == table_kind(out.name) == "csv":
        table, text_format = verbatim_rows(source, rows, hints)
    else:
        table = pyarrow.Table.from_batches([batch.cells for batch in rows.batches])
    # A Parquet file declares its types: a text column of digits stays text.
    if source.kind != "parquet":
        table = with_output_types(table, rows.types, out)
    table = _kept_columns(table, keep)
    for name, cells in columns.items():
        if name in table.column_names:
            where = data if isinstance(data, Path) else data.name
            raise TableError(
                Message.of(
                    "{file} already has a column {column}, which conflicts with a prediction column: rename it",
                    file=where,
                    column=name,
                )
            )
        if len(cells) != table.num_rows:
            note = Message.of(
                "wrote only the predictions: load_data returned {count} examples for {rows} rows",
                count=len(cells),
                rows=table.num_rows,
            )
            return note, *write_columns(columns, out)
        table = table.append_column(name, pyarrow.array(cells))
    if text_format is None:
        return _write(table, out)
    texts = _texts_of(columns)
    if re.search(f",{INNER_FORMULA}", texts):
        # Another member chose these texts. A spreadsheet that splits at commas would find a formula in them.
        text_format = replace(text_format, separator=",")
    if text_format.can_encode(texts):
        return _write(table, out, text_format)
    note = Message.of(
        "the predictions are written as UTF-8, because {encoding} lacks characters of the model's label or classes",
        encoding=text_format.encoding,
    )
    return note, *_write(table, out, replace(text_format, encoding="utf-8", mark=TextFormat().mark))


def _texts_of(columns: Mapping[str, Sequence[Any]]) -> str:
    """The names of the columns, and their distinct texts."""
    texts = {cell for cells in columns.values() for cell in cells if isinstance(cell, str)}
    return "".join((*columns, *texts))


def write_columns(columns: Mapping[str, Sequence[Any]], out: Path) -> tuple[str, ...]:
    """Write only the predictions, after each example's index. Raises `TableError` or `OSError`."""
    count = len(next(iter(columns.values())))
    return _write(pyarrow.table({"example": list(range(count)), **columns}), out)


def write_steps(
    steps: pyarrow.Table, columns: Mapping[str, Sequence[Any]], out: Path, keep: Sequence[str] = ()
) -> tuple[str, ...]:
    """Write a forecast's groups and times with `columns` appended. Raises `TableError` or `OSError`."""
    steps = _kept_columns(steps, keep)
    for name, cells in columns.items():
        steps = steps.append_column(name, pyarrow.array(cells))
    return _write(steps, out)


def _kept_columns(table: pyarrow.Table, keep: Sequence[str]) -> pyarrow.Table:
    for name in keep:
        if name not in table.column_names:
            raise TableError(
                Message.of(
                    "cannot keep {column}: choose among the input's columns {columns}",
                    column=repr(name),
                    columns=", ".join(table.column_names),
                )
            )
    return table.select(list(dict.fromkeys(keep))) if keep else table


def _write(table: pyarrow.Table, out: Path, text_format: TextFormat | None = None) -> tuple[str, ...]:
    with open_writer(out, text_format=text_format) as writer:
        for batch in table.to_batches():
            writer.write(batch)
    return writer.notes


def _are_arrays(outputs: Sequence[Any]) -> bool:
    values = (value for output in outputs for value in (output.values() if isinstance(output, dict) else [output]))
    return any(isinstance(value, np.ndarray) for value in values)


def score(file: Buffer, data: Path) -> tuple[list[int], list[float]]:
    """Return matching lists (labels, probabilities), for a model with a 0/1 label. Raises `LearnerError`."""
    preprocessing, parameters = _open(file)
    rows = read_rows(preprocessing.recipe, data, labelled=True, categories=preprocessing.categories)
    assert rows.labels is not None, "the model has a 0/1 label"
    outputs = backend_for(preprocessing.recipe).outputs((preprocessing, parameters), rows)
    return [int(label) for label in outputs.labels], outputs.predictions.tolist()


def judge(file: Buffer, data: Sequence[Path], history_rows: Sequence[int] = ()) -> Evaluation:
    """Evaluate a model file on these files, after the first `history_rows` of each. Raises `LearnerError`."""
    preprocessing, parameters = _open(file)
    return evaluate_rows(preprocessing, parameters, read_all_rows(preprocessing.recipe, data, skipped=history_rows))


def _open(file: Buffer) -> tuple[Preprocessing, Buffer]:
    preprocessing_json, parameters = open_model(file)
    return read_preprocessing(preprocessing_json), parameters


def _output_columns(file: Buffer, threshold: Threshold | None) -> list[_OutputColumn]:
    recipe = _open(file)[0].recipe
    label = recipe.label_name

    def of_class(name: str, value: Callable[[Any], float]) -> _OutputColumn:
        return _OutputColumn(
            f"{label}_probability_{name}",
            Message.of("the probability that {label} is {value}", label=label, value=name),
            value,
        )

    if recipe.label is None:
        return []
    if isinstance(recipe.label, Survival):
        meaning = Message.of(
            "the log relative hazard of {event}: higher means an earlier event", event=recipe.label.event
        )
        return [_OutputColumn(f"{recipe.label.event}_risk", meaning, float)]
    if isinstance(recipe.label, Numeric):
        return [_OutputColumn(f"{label}_predicted", Message.of("the predicted value of {label}", label=label), float)]
    if not recipe.classes:
        return [
            *(
                [_OutputColumn(f"{label}_predicted", threshold.meaning, lambda output: int(threshold.class_of(output)))]
                if threshold
                else []
            ),
            _OutputColumn(f"{label}_probability", Message.of("the probability that {label} is 1", label=label), float),
            of_class("0", lambda output: 1 - output),
            of_class("1", float),
        ]
    class_of = threshold.class_of if threshold else _most_likely
    return [
        _OutputColumn(
            f"{label}_predicted", threshold.meaning if threshold else Message.of("the most likely class"), class_of
        ),
        _OutputColumn(
            f"{label}_probability",
            Message.of("the probability of the predicted class; to rank rows, use the column of a specific class"),
            lambda output: output[class_of(output)],
        ),
        *(of_class(name, itemgetter(name)) for name in recipe.classes),
    ]


def _most_likely(output: Any) -> str:
    return str(max(output, key=output.get))
