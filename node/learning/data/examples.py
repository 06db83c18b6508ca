"""Loads a job's rows, from the columns that its recipe (training config) declares or with a program's `load_data`."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import numpy as np
import pyarrow as pa

from node.learning.data import table
from node.learning.data.program_rows import read_program_rows
from node.learning.data.rows import Rows
from node.learning.data.undeclared import merge_undeclared
from node.learning.program.errors import ProgramError
from node.learning.spec.recipe import Recipe

_FEW_ROWS: Final = 100
"""Their memory is not worth returning, because the next prediction would have to fetch it again."""


def read_rows(
    recipe: Recipe,
    path: Path,
    *,
    labelled: bool,
    read_as: Sequence[str] = (),
    categories: Mapping[str, Sequence[str]] | None = None,
) -> Rows:
    """Read the rows in file order, with labels if `labelled`. See `table.read_rows`. Raises `LearnerError`."""
    if not recipe.uses_load_data:
        rows = table.read_rows(recipe, path, labelled=labelled, read_as=read_as, categories=categories)
        # Arrow's allocator would keep the memory that held the file's text, which NumPy and torch cannot reuse.
        if rows.count + rows.unlabelled > _FEW_ROWS:
            pa.default_memory_pool().release_unused()
        return rows
    return replace(read_program_rows(recipe, path, labelled=labelled), read_as=tuple(read_as))


def check_classes(rows: Rows, *, is_strict: bool) -> list[str]:
    """If a program's data set numbers its classes differently than the job, raise `ProgramError` or return a warning.

    Loading does not check this, so that a job that is already approved keeps running.
    """
    if rows.examples is None or rows.examples.class_mismatch is None:
        return []
    if is_strict:
        raise ProgramError(rows.examples.class_mismatch)
    return [rows.examples.class_mismatch]


def read_all_rows(
    recipe: Recipe, paths: Sequence[Path], read_as: Sequence[str] = (), skipped: Sequence[int] = ()
) -> Rows:
    """Read the labelled rows of several files as one table. Raises `LearnerError`.

    The first `skipped` rows of each file serve only as history.
    """
    tables = [read_rows(recipe, path, labelled=True, read_as=read_as) for path in paths]
    for rows in tables:
        check_classes(rows, is_strict=recipe.follows_pytorch)
    if any(skipped):
        tables = [_after(rows, count) for rows, count in zip(tables, skipped, strict=True)]
    if len(tables) == 1:
        return tables[0]
    labels = [rows.labels for rows in tables if rows.labels is not None]
    weights = [rows.weights for rows in tables if rows.weights is not None]
    examples = [rows.examples for rows in tables if rows.examples is not None]
    codes = {name: np.concatenate([rows.codes[name] for rows in tables]) for name in tables[0].codes}
    undeclared = {}
    for name in tables[0].undeclared:
        undeclared[name], codes[name] = merge_undeclared([(rows.undeclared[name], rows.codes[name]) for rows in tables])
    return Rows(
        sum(rows.count for rows in tables),
        {name: np.concatenate([rows.numeric[name] for rows in tables]) for name in tables[0].numeric},
        codes,
        np.concatenate(labels) if labels else None,
        (),
        weights=np.concatenate(weights) if weights else None,
        examples=examples[0].followed_by(examples[1:]) if examples else None,
        undeclared=undeclared,
    )


def _after(rows: Rows, count: int) -> Rows:
    positions = rows.select_kept(np.arange(rows.count + rows.unlabelled))
    return rows.part(np.flatnonzero(positions >= count))
