"""Splits a member's rows into a training set and a held-out set.

The split depends on the rows rather than the job, so later jobs that split the same way never train on rows that
evaluated an earlier model.
"""

import hashlib
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.base.ports import LearnerError
from node.learning.data.table import Rows
from node.learning.spec.recipe import Latest, Recipe
from node.tables import TableError, as_text, column_names, file_source, open_rows, plain, with_types

HOLDOUT_DIVISOR: Final = 5
"""A fifth of the rows is held out."""

Mask = np.ndarray[tuple[int], np.dtype[np.bool_]]


def split_holdout(recipe: Recipe, rows: Rows, data: Path, split_key: bytes) -> tuple[Rows, Rows | None]:
    """Return (training rows, held-out rows). The latter is None if the recipe doesn't set `held_out`.

    In a private job, held-out rows stay among the training rows with weight 0. The row count and the duration of a
    round then reveal nothing about the split.
    """
    if not recipe.held_out:
        return rows, None
    setting = recipe.held_out
    if rows.examples is None:
        if isinstance(setting, Latest):
            is_held_out = latest_rows(data, setting.latest)
        else:
            is_held_out = _hashed_rows(data, split_key, setting if isinstance(setting, str) else None)
    elif setting is not True:
        raise LearnerError(
            "held_out cannot name a column when the program uses load_data. Set held_out = true, and define "
            "group_ids(data, config) to keep related examples together."
        )
    else:
        is_held_out = np.array([_is_held_out(group, split_key) for group in rows.examples.group_ids()])
    assert len(is_held_out) == rows.count, "both passes read the same rows"
    if recipe.privacy is not None:
        weights = np.where(is_held_out, 0.0, 1.0 if rows.weights is None else rows.weights)
        return replace(rows, weights=weights), rows.part(np.flatnonzero(is_held_out).tolist())
    is_held_out = _clear_if_all(is_held_out)
    return rows.part(np.flatnonzero(~is_held_out).tolist()), rows.part(np.flatnonzero(is_held_out).tolist())


def held_out_rows(path: Path, key: bytes, group: str | None = None) -> Mask:
    """Return the held-out mask in file order, from a keyed hash of each row. Duplicate rows land on the same side.

    With `group`, only that column is hashed, unless its cell is empty. `key` is a secret of at most 64 bytes that keeps
    others from predicting the split. If every row would be held out, none is. Raises `LearnerError`.
    """
    return _clear_if_all(_hashed_rows(path, key, group))


def _hashed_rows(path: Path, key: bytes, group: str | None) -> Mask:
    is_held_out: list[bool] = []
    try:
        source = file_source(path)
        names = column_names(source)
        # Read everything as text: columns that the job doesn't use may have ambiguous types.
        for batch in open_rows(source, columns=names, texts=dict.fromkeys(names, ())).batches:
            rows = _join_cells(batch.cells, batch.cells.schema.names)
            if group is not None:
                if group not in names:
                    raise LearnerError(f"{path.name} has no column {group}, which the job's held_out setting names.")
                rows = [
                    group_value or row for group_value, row in zip(_join_cells(batch.cells, [group]), rows, strict=True)
                ]
            is_held_out += [_is_held_out(row.encode(), key) for row in rows]
    except TableError as error:
        raise LearnerError(f"{error}.") from error
    return np.array(is_held_out, np.bool_)


def latest_rows(path: Path, column: str) -> Mask:
    """Return a mask of the latest fifth of the rows, ordered by `column`.

    Ties stay together, and rows without a value are used for training. Raises `LearnerError`.
    """
    try:
        source = file_source(path)
        names = column_names(source)
        if column not in names:
            raise LearnerError(f"{path.name} has no column {column}, which the job's held_out setting names.")
        rows = open_rows(source, columns=names, texts={name: () for name in names if name != column})
        cells = pa.table({column: pa.chunked_array([plain(batch.cells.column(column)) for batch in rows.batches])})
    except TableError as error:
        raise LearnerError(f"{error}.") from error
    times = with_types(cells, rows.types)[column]
    if pa.types.is_string(times.type) or pa.types.is_boolean(times.type):
        raise LearnerError(
            f"{path.name}: cannot order rows by column {column}. held_out.latest needs a date, time or numeric column."
        )
    present_times = times.drop_null()
    if not len(present_times):
        return np.zeros(len(times), np.bool_)
    held_count = min(len(present_times), -(-len(times) // HOLDOUT_DIVISOR))
    cutoff = present_times[pc.sort_indices(present_times)[len(present_times) - held_count].as_py()]
    is_held_out = pc.fill_null(pc.greater_equal(times, cutoff), False)
    return _clear_if_all(np.asarray(is_held_out.to_numpy(zero_copy_only=False), np.bool_))


def _clear_if_all(is_held_out: Mask) -> Mask:
    return is_held_out if not is_held_out.all() else np.zeros_like(is_held_out)


def _join_cells(cells: Any, names: Sequence[str]) -> list[str]:
    """Join each row's non-empty cells into one string, independent of the column order."""
    columns = [as_text(plain(cells.column(name))) for name in sorted(names)]
    columns = [pc.if_else(pc.equal(column, ""), pa.scalar(None, pa.string()), column) for column in columns]
    # Arrow drops rows in which every value is null, so start each row with an empty string.
    start = pa.array([""] * len(cells), pa.string())
    joined = pc.binary_join_element_wise(start, *columns, "\x1f", null_handling="skip")
    texts: list[str] = joined.to_pylist()
    return texts


def _is_held_out(row: bytes, key: bytes) -> bool:
    digest = hashlib.blake2b(row, digest_size=8, key=key).digest()
    return int.from_bytes(digest, "big") % HOLDOUT_DIVISOR == 0
