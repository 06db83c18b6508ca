"""Splits a member's rows into a training set and a held-out set.

The split depends on the rows rather than the job, so later jobs that split the same way never train on rows that
evaluated an earlier model.
"""

import hashlib
from array import array
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.base.messages import Message
from node.learning.data.arrays import Mask
from node.learning.data.persons import with_persons
from node.learning.data.rows import Rows
from node.learning.data.split import split_groups
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import Latest
from node.ml.ports import LearnerError
from node.tables import TableError, as_text, column_names, file_source, open_rows, parse_read_as, plain, with_types

HOLDOUT_DIVISOR: Final = 5
"""A fifth of the rows is held out."""
HASHED_CELLS: Final = 1 << 17
"""How many cells to convert to text at once."""
HASHED_ROWS_MIN: Final = 1024
_SEPARATOR: Final = "\x1f"

Hashes = np.ndarray[tuple[int], np.dtype[np.uint64]]


def split_holdout(recipe: Recipe, rows: Rows, data: Path, split_key: bytes) -> tuple[Rows, Rows | None]:
    """Return (training rows, held-out rows). The latter is None if the recipe doesn't set `held_out`.

    In a private job, held-out rows stay among the training rows with weight 0. The row count and the duration of a
    round then reveal nothing about the split. If the job has a privacy unit, both parts have their `persons`.
    """
    rows = with_persons(recipe, rows, data)
    if not recipe.held_out:
        return rows, None
    is_held_out = held_out_mask(recipe, rows, data, split_key)
    held_out = rows.part(np.flatnonzero(is_held_out))
    if recipe.privacy is not None:
        weights = np.where(is_held_out, 0.0, 1.0 if rows.weights is None else rows.weights)
        return replace(rows, weights=weights), held_out
    return rows.part(np.flatnonzero(~is_held_out)), held_out


def held_out_mask(recipe: Recipe, rows: Rows, data: Path, split_key: bytes) -> Mask:
    """Return a mask of the rows that the job holds out. Raises `LearnerError`.

    `split_key` is a secret of at most 64 bytes that keeps others from predicting the split.
    """
    setting = recipe.held_out
    if not setting:
        return np.zeros(rows.count, np.bool_)
    if rows.examples is not None and setting is not True:
        raise LearnerError(
            "held_out cannot name a column when the program uses load_data. Set held_out = true, and define "
            "group_ids(data, config) to keep related examples together."
        )
    if rows.examples is not None and (own := rows.examples.own_split()) is not None:
        return own
    if isinstance(setting, Latest):
        is_held_out = latest_rows(data, setting.latest, rows=rows)
    else:
        is_held_out = group_hashes(recipe, rows, data, split_key) % HOLDOUT_DIVISOR == 0
    assert len(is_held_out) == rows.count, "both passes read the same rows"
    return is_held_out if recipe.privacy is not None else _clear_if_all(is_held_out)


def local_test_mask(data: Path, held_out: str | Latest, seed: int = 0, rows: Rows | None = None) -> Mask:
    """Return a mask of the test rows for a local run: a quarter of the groups, or the latest fifth of the rows.

    It covers `rows`, which came from this file, or else all rows. Raises `LearnerError`.
    """
    if isinstance(held_out, Latest):
        return latest_rows(data, held_out.latest, rows=rows)
    return split_groups(_hashed_rows(data, b"", held_out, rows).tolist(), seed=seed)


def tuning_mask(recipe: Recipe, rows: Rows, data: Path, groups: Hashes, is_training: Mask) -> Mask:
    """Return a mask of a fifth of the training rows, chosen by the same rule as the job's held-out rows."""
    if isinstance(recipe.held_out, Latest):
        return latest_rows(data, recipe.held_out.latest, among=is_training, rows=rows)
    # The next digit of the hash is independent of the one that chose the held-out rows.
    is_tuning: Mask = is_training & (groups // HOLDOUT_DIVISOR % HOLDOUT_DIVISOR == 0)
    return is_tuning


def group_hashes(recipe: Recipe, rows: Rows, data: Path, split_key: bytes) -> Hashes:
    """Return a keyed hash of each row. It is equal for rows that a split must keep together. Raises `LearnerError`."""
    if (persons := with_persons(recipe, rows, data).persons) is not None:
        # The same bytes as in other jobs that split by this column or function, so that they hold out the same persons.
        prefix = _SEPARATOR if rows.examples is None else ""
        hashes = [_hash((prefix + id_).encode(), split_key) for id_ in persons.dictionary.to_pylist()]
        return np.array(hashes, np.uint64)[np.asarray(persons.indices, np.int64)]
    if rows.examples is not None:
        return np.array([_hash(group, split_key) for group in rows.examples.group_ids()], np.uint64)
    return _hashed_rows(data, split_key, recipe.held_out if isinstance(recipe.held_out, str) else None, rows)


def _hashed_rows(path: Path, key: bytes, group: str | None, rows: Rows | None) -> Hashes:
    """Hash each row's cells in file order. With `group`, only that column is hashed, unless its cell is empty."""
    hashes = array("Q")
    try:
        source, read_as = file_source(path), parse_read_as(() if rows is None else rows.read_as)
        names = column_names(source, read_as)
        # Read everything as text: columns that the job doesn't use may have ambiguous types.
        as_texts = dict.fromkeys(names, ())
        batches = open_rows(source, columns=names, texts=as_texts, for_analysis=True, read_as=read_as).batches
        step = max(HASHED_ROWS_MIN, HASHED_CELLS // max(1, len(names)))
        for cells in (batch.cells.slice(at, step) for batch in batches for at in range(0, len(batch.rows) or 1, step)):
            texts = _join_cells(cells, cells.schema.names)
            if group is not None:
                if group not in names:
                    raise LearnerError(f"{path.name} has no column {group}, which the job's held_out setting names.")
                texts = [own or row for own, row in zip(_join_cells(cells, [group]), texts, strict=True)]
            hashes.extend(_hash(row, key) for row in texts)
    except TableError as error:
        raise LearnerError(Message(str(error), ".")) from error
    return np.array(hashes, np.uint64) if rows is None else rows.select_kept(np.array(hashes, np.uint64))


def latest_rows(path: Path, column: str, among: Mask | None = None, rows: Rows | None = None) -> Mask:
    """Return a mask of the latest fifth of the rows, or of those in `among`, ordered by `column`.

    Ties stay together, and rows without a value are used for training. The masks cover `rows`, which came from this
    file, or else all rows. Raises `LearnerError`.
    """
    try:
        source, read_as = file_source(path), parse_read_as(() if rows is None else rows.read_as)
        names = column_names(source, read_as)
        if column not in names:
            raise LearnerError(f"{path.name} has no column {column}, which the job's held_out setting names.")
        texts = {name: () for name in names if name != column}
        opened = open_rows(source, columns=names, texts=texts, for_analysis=True, read_as=read_as)
        cells = pa.table({column: pa.chunked_array([plain(batch.cells.column(column)) for batch in opened.batches])})
    except TableError as error:
        raise LearnerError(Message(str(error), ".")) from error
    if rows is not None and rows.kept is not None:
        cells = cells.filter(pa.array(rows.kept))
    times = with_types(cells, opened.types)[column]
    if pa.types.is_string(times.type) or pa.types.is_boolean(times.type):
        raise LearnerError(
            f"{path.name}: cannot order rows by column {column}. held_out.latest needs a date, time or numeric column."
        )
    if among is None:
        return _latest_fifth(times)
    is_latest = np.zeros_like(among)
    is_latest[among] = _latest_fifth(times.filter(pa.array(among)))
    return is_latest


def _latest_fifth(times: pa.ChunkedArray) -> Mask:
    present_times = times.drop_null()
    if not len(present_times):
        return np.zeros(len(times), np.bool_)
    held_count = min(len(present_times), -(-len(times) // HOLDOUT_DIVISOR))
    cutoff = present_times[pc.sort_indices(present_times)[len(present_times) - held_count].as_py()]
    is_held_out = pc.fill_null(pc.greater_equal(times, cutoff), False)
    return _clear_if_all(np.asarray(is_held_out.to_numpy(zero_copy_only=False), np.bool_))


def _clear_if_all(is_held_out: Mask) -> Mask:
    return is_held_out if not is_held_out.all() else np.zeros_like(is_held_out)


def _join_cells(cells: Any, names: Sequence[str]) -> list[bytes]:
    """Join each row's non-empty cells into one string, independent of the column order."""
    columns = [as_text(plain(cells.column(name))) for name in sorted(names)]
    columns = [pc.if_else(pc.equal(column, ""), pa.scalar(None, pa.string()), column) for column in columns]
    # Arrow drops rows in which every value is null, so start each row with an empty string.
    start = pa.repeat("", len(cells))
    joined = pc.binary_join_element_wise(start, *columns, _SEPARATOR, null_handling="skip")
    texts: list[bytes] = joined.cast(pa.binary()).to_numpy(zero_copy_only=False).tolist()
    return texts


def _hash(row: bytes, key: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(row, digest_size=8, key=key).digest(), "big")
