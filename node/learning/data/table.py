"""Reads a table and validates it against the columns that the job's recipe (training config) declares.

`parsing` converts the cells. This module runs in the worker and in commands, never in the daemon.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node import tables
from node.base.messages import Message
from node.learning.data.arrays import Mask, RowNumbers
from node.learning.data.parsing import Matching, format_names, is_example, parse_rows, select_rows
from node.learning.data.rows import Rows
from node.learning.spec.columns import Categorical, Survival
from node.learning.spec.recipe import Recipe
from node.ml.ports import LearnerError
from node.tables import (
    Batch,
    TableError,
    file_source,
    open_rows,
    parse_read_as,
    plain,
    to_canonical_type,
    typed,
)
from node.tables.checkboxes import UNKNOWN_MARKERS
from node.tables.matching import match_names


def read_rows(
    recipe: Recipe,
    path: Path,
    *,
    labelled: bool,
    read_as: Sequence[str] = (),
    categories: Mapping[str, Sequence[str]] | None = None,
) -> Rows:
    """Read the rows in file order, with labels if `labelled`, which excludes rows that have none, or weight 0.

    For a trained model, pass its `categories`, which include those that members added. Raises `LearnerError`.
    """
    opened = open_columns(recipe, path, labelled=labelled, read_as=read_as, in_memory=True)
    return collect_rows(recipe, path, opened, labelled=labelled, read_as=read_as, categories=categories)


def read_cells(path: Path, column: str, rows: Rows) -> tuple[pa.Array, RowNumbers]:
    """Read a column of ids without converting it, with the row numbers. It covers unlabelled rows, unlike `rows`.

    Value labels don't replace the ids, and one such as "Unknown" makes its id missing. Raises `LearnerError`.
    """
    opened = _open(path, (*rows.read_as, "codes"), columns=[column], texts={column: ()}, only=True, in_memory=True)
    if column not in opened.names:
        raise LearnerError(f"{path.name} is missing the column {column}, which the recipe requires.")
    table, numbers = joined(checked_batches(path, opened.batches))
    if len(numbers) != rows.count + rows.unlabelled:
        raise LearnerError(f"{path.name} changed while it was read. Use a copy that nothing writes to.")
    cells = to_canonical_type(table[column].combine_chunks())
    if placeholders := list(opened.nonresponses.get(column, ())):
        cells = pc.if_else(
            pc.is_in(typed("number", plain(cells))[0], pa.array(placeholders, pa.float64())), None, cells
        )
    return cells.cast(pa.float32(), safe=False) if column in opened.rounded else cells, numbers


def open_columns(
    recipe: Recipe, path: Path, *, labelled: bool, read_as: Sequence[str] = (), in_memory: bool = False
) -> tables.Rows:
    """Infer the format of the recipe's columns. Raises `LearnerError` if one is missing or a row is unreadable."""
    required = [column.name for column in recipe.columns] + (label_columns(recipe) if labelled else [])
    opened = _open(
        path,
        read_as,
        columns=required,
        texts=_listed_values(recipe),
        missing=_missing_values(recipe),
        only=True,
        in_memory=in_memory,
    )
    missing_columns = [name for name in required if name not in opened.names]
    if missing_columns:
        noun = "column" if len(missing_columns) == 1 else "columns"
        raise LearnerError(
            f"{path.name} is missing the {noun} {format_names(missing_columns)}, which the recipe requires."
        )
    _require_usable(opened, required)
    coded = [name for name, _ in parse_read_as(read_as).missing]
    if names := list(match_names(recipe.checkboxes, coded).values()):
        raise LearnerError(
            f"Column {names[0]} is a checkbox, in which a missing value would count as no. Remove its --missing "
            "option, and correct those cells or remove their rows."
        )
    return opened


def _listed_values(recipe: Recipe) -> dict[str, tuple[str, ...]]:
    """The values that the reader must keep as they are, for each categorical column and checkbox."""
    listed = {column.name: (*column.categories, *column.missing) for column in _categorical_columns(recipe)}
    return listed | dict.fromkeys(recipe.checkboxes, UNKNOWN_MARKERS)


def _missing_values(recipe: Recipe) -> dict[str, tuple[str, ...]]:
    """Those of the `_listed_values` that mean missing."""
    return {column.name: column.missing for column in _categorical_columns(recipe)}


def _categorical_columns(recipe: Recipe) -> list[Categorical]:
    return [column for column in (*recipe.columns, recipe.label) if isinstance(column, Categorical)]


def label_columns(recipe: Recipe) -> list[str]:
    """Return the names of the columns that hold the label and the sample weight."""
    event = recipe.label.event if isinstance(recipe.label, Survival) else None
    return [recipe.label_name, *filter(None, [event, recipe.weight])]


def collect_rows(
    recipe: Recipe,
    path: Path,
    opened: tables.Rows,
    *,
    labelled: bool,
    read_as: Sequence[str] = (),
    categories: Mapping[str, Sequence[str]] | None = None,
) -> Rows:
    """Load and validate all rows from `open_columns`. Raises `LearnerError`."""
    table, rows = joined(checked_batches(path, opened.batches))
    if not table.num_rows:
        raise LearnerError(f"{path.name} has no rows.")
    matching = Matching.of(recipe, opened, read_as, categories)
    kept = is_example(recipe, table, matching) if labelled else np.ones(len(rows), np.bool_)
    require_labels(recipe, path, kept)
    parsed = parse_rows(recipe, recipe.columns, *select_rows(table, rows, kept), matching, labelled=labelled)
    parsed = replace(
        parsed,
        reading=opened.notes,
        read_as=tuple(read_as),
        value_labelled=frozenset(opened.value_labels),
        nonresponses=opened.nonresponses,
    )
    return with_exclusions(recipe, parsed, kept)


def require_labels(recipe: Recipe, path: Path, kept: Mask) -> None:
    """Raise `LearnerError` if `is_example` kept no row."""
    if kept.any():
        return
    if recipe.weight is not None:
        raise LearnerError(
            f"{path.name} has no rows to use: in every row, {_why_excluded(recipe)}. Check these columns, or run the "
            "job without this data."
        )
    raise LearnerError(
        f"{path.name} has no labelled rows: {_label_source(recipe)} is empty or a missing code in every row."
    )


def with_exclusions(recipe: Recipe, rows: Rows, kept: Mask) -> Rows:
    """Record which of the file's rows `rows` are, and tell the owner how many were excluded."""
    if kept.all():
        return rows
    note = f"excluded {len(kept) - rows.count:,} of {len(kept):,} rows, in which {_why_excluded(recipe)}"
    return replace(rows, notes=(note, *rows.notes), kept=kept)


def _why_excluded(recipe: Recipe) -> str:
    weightless = "" if recipe.weight is None else f" or the sample weight {recipe.weight} is 0"
    return f"{_label_source(recipe)} is missing{weightless}"


def _label_source(recipe: Recipe) -> str:
    if isinstance(recipe.label, Survival):
        return f"the time {recipe.label.name} or the event {recipe.label.event}"
    return f"the label {recipe.label_name}"


def read_table(path: Path, read_as: Sequence[str] = (), recipe: Recipe | None = None) -> pa.Table:
    """Read all columns of a file without converting text cells. Raises `LearnerError`.

    Columns with value labels have the labels or the codes, whichever `recipe` expects.
    """
    texts, missing, names = {}, {}, []
    if recipe is not None and not recipe.uses_load_data:
        texts, missing = _listed_values(recipe), _missing_values(recipe)
        names = [*(column.name for column in recipe.columns), *label_columns(recipe)]
    opened = _open(path, read_as, texts=texts, missing=missing, numbers=[name for name in names if name not in texts])
    _require_usable(opened, names)
    return joined(checked_batches(path, opened.batches))[0]


def checked_batches(path: Path, batches: Iterator[Batch]) -> Iterator[Batch]:
    """Yield `batches`. Raises `LearnerError` if a row is unreadable."""
    try:
        for batch in batches:
            _reject_broken(path, batch.broken[0] if batch.broken else None)
            yield batch
    except TableError as error:
        raise LearnerError(Message(str(error), ".")) from error


def joined(batches: Iterable[Batch]) -> tuple[pa.Table, RowNumbers]:
    """Return the cells and the row numbers of at least one batch."""
    cells, rows = zip(*((batch.cells, batch.rows) for batch in batches), strict=True)
    return pa.Table.from_batches(cells), np.concatenate(rows)


def _open(path: Path, read_as: Sequence[str] = (), **options: Any) -> tables.Rows:
    """Scan a file. `options` are passed to `open_rows`."""
    try:
        opened = open_rows(file_source(path), read_as=parse_read_as(read_as), for_analysis=True, **options)
    except TableError as error:
        raise LearnerError(Message(str(error), ".")) from error
    _reject_broken(path, opened.broken)
    return opened


def _require_usable(opened: tables.Rows, names: Sequence[str]) -> None:
    for name in match_names(names, list(opened.unusable)):
        raise LearnerError(Message(opened.unusable[name], "."))


def _reject_broken(path: Path, broken: tables.BrokenRow | None) -> None:
    if broken is not None:
        raise LearnerError(f"{path.name}, row {broken.row}: {broken.reason}.")
