"""Chooses the rows that a member keeps out of training, to judge models by them.

The choice belongs to the rows, not to the job: a later job never trains on rows that judged an earlier one's model.
"""

import hashlib
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.base.ports import LearnerError
from node.learning.data.table import Rows
from node.learning.spec.recipe import Latest, Recipe
from node.tables import TableError, as_text, column_names, file_source, open_rows, plain, with_types

ONE_IN: Final = 5
"""A fifth of the rows is held out."""

Mask = np.ndarray[tuple[int], np.dtype[np.bool_]]


def set_apart(recipe: Recipe, rows: Rows, data: Path, split_key: bytes) -> tuple[Rows, Rows | None]:
    """(the rows to train on, those that are held out); all and None where the recipe holds out none."""
    if not recipe.held_out:
        return rows, None
    by = recipe.held_out
    if rows.examples is None:
        if isinstance(by, Latest):
            held = latest_rows(data, by.latest)
        else:
            held = held_out_rows(data, split_key, by if isinstance(by, str) else None)
    elif by is not True:
        raise LearnerError("held_out: a program that reads the data itself has no columns; write true.")
    else:
        held = _not_all(np.array([_is_held_out(example.tobytes(), split_key) for example in rows.examples]))
    assert len(held) == rows.count, "both readings see the same rows"
    return rows.part(np.flatnonzero(~held).tolist()), rows.part(np.flatnonzero(held).tolist())


def held_out_rows(path: Path, key: bytes, group: str | None = None) -> Mask:
    """Which rows of the file are held out, in its order: by a hash of all cells, so equal rows go to one side.

    With `group` only the cell in this column counts, if it has a value. `key` is the member's own secret, of at most 64
    bytes: others could else guess which rows are held out. Where all rows would be, none is. Raises `LearnerError`.
    """
    found: list[bool] = []
    try:
        source = file_source(path)
        names = column_names(source)
        # As texts: what a column means is the job's matter, and may be unclear where no job needs it.
        for batch in open_rows(source, columns=names, texts=dict.fromkeys(names, ())).batches:
            rows = _joined(batch.cells, batch.cells.schema.names)
            if group is not None:
                if group not in names:
                    raise LearnerError(f"{path.name} lacks the column {group}, by which the job holds out rows.")
                rows = [one or row for one, row in zip(_joined(batch.cells, [group]), rows, strict=True)]
            found += [_is_held_out(row.encode(), key) for row in rows]
    except TableError as error:
        raise LearnerError(f"{error}.") from error
    return _not_all(np.array(found, np.bool_))


def latest_rows(path: Path, column: str) -> Mask:
    """The last fifth of the rows by this column; rows of one moment stay together, and rows without one train.

    Raises `LearnerError`.
    """
    try:
        source = file_source(path)
        names = column_names(source)
        if column not in names:
            raise LearnerError(f"{path.name} lacks the column {column}, whose latest rows the job holds out.")
        rows = open_rows(source, columns=names, texts={name: () for name in names if name != column})
        cells = pa.table({column: pa.chunked_array([plain(batch.cells.column(column)) for batch in rows.batches])})
    except TableError as error:
        raise LearnerError(f"{error}.") from error
    moments = with_types(cells, rows.types)[column]
    if pa.types.is_string(moments.type) or pa.types.is_boolean(moments.type):
        raise LearnerError(f"{path.name}, column {column}: its rows have no order; name a column of days or numbers.")
    known = moments.drop_null()
    if not len(known):
        return np.zeros(len(moments), np.bool_)
    fifth = min(len(known), -(-len(moments) // ONE_IN))
    first = known[pc.sort_indices(known)[len(known) - fifth].as_py()]
    held = pc.fill_null(pc.greater_equal(moments, first), False)
    return _not_all(np.asarray(held.to_numpy(zero_copy_only=False), np.bool_))


def _not_all(held: Mask) -> Mask:
    return held if not held.all() else np.zeros_like(held)


def _joined(cells: Any, names: Sequence[str]) -> list[str]:
    """Each row's cells in these columns as one text, whatever the columns' order, and without those that are empty."""
    columns = [as_text(plain(cells.column(name))) for name in sorted(names)]
    columns = [pc.if_else(pc.equal(column, ""), pa.scalar(None, pa.string()), column) for column in columns]
    # Arrow leaves out rows without any text.
    start = pa.array([""] * len(cells), pa.string())
    joined = pc.binary_join_element_wise(start, *columns, "\x1f", null_handling="skip")
    texts: list[str] = joined.to_pylist()
    return texts


def _is_held_out(row: bytes, key: bytes) -> bool:
    digest = hashlib.blake2b(row, digest_size=8, key=key).digest()
    return int.from_bytes(digest, "big") % ONE_IN == 0
