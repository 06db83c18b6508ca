"""Loads a job's rows, from the columns that its recipe (training config) declares or with a program's `load_data`."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa

from node.learning.data import table
from node.learning.data.datasets import concatenate
from node.learning.data.loading import load_rows
from node.learning.data.rows import Rows
from node.learning.data.undeclared import merge_undeclared
from node.learning.program.errors import ProgramError
from node.learning.program.instance import restart_program
from node.learning.spec.recipe import Recipe
from node.programs.data_watch import watch_opens

_opened: set[Path] = set()
"""The data that a program has opened. It may have cached that, and need not open it again."""


def read_rows(recipe: Recipe, path: Path, *, labelled: bool, read_as: Sequence[str] = ()) -> Rows:
    """Read the rows in file order, with labels if `labelled`. Raises `LearnerError`."""
    if not recipe.uses_load_data:
        rows = table.read_rows(recipe, path, labelled=labelled, read_as=read_as)
        # Arrow's allocator would keep the memory that held the file's text, which NumPy and torch cannot reuse.
        pa.default_memory_pool().release_unused()
        return rows
    # `load_data` may set globals that `build_model` reads, so discard any model that was built before this call.
    restart_program()
    # Other programs may read lazily. These must have seen their data, because they count it.
    if not recipe.has_own_loop or path in _opened:
        return load_rows(recipe, path, labelled=labelled)
    with watch_opens(path) as is_unopened:
        rows = load_rows(recipe, path, labelled=labelled)
        if is_unopened():
            return replace(rows, notes=(*rows.notes, _unopened_warning(recipe)))
    _opened.add(path)
    return rows


def _unopened_warning(recipe: Recipe) -> str:
    program, source = (
        ("the script reached lepton.rounds", "lepton.data_path()")
        if recipe.is_script
        else ("the Flower app ran a trial round", 'context.node_config["data-path"]')
    )
    return (
        f"WARNING: {program} without opening your data, so it may train on something else, such as demo data. "
        f"Check that it reads {source}"
    )


def check_classes(rows: Rows, *, is_strict: bool) -> list[str]:
    """If a program's data set numbers its classes differently than the job, raise `ProgramError` or return a warning.

    Loading does not check this, so that a job that is already approved keeps running.
    """
    if rows.examples is None or rows.examples.class_mismatch is None:
        return []
    if is_strict:
        raise ProgramError(rows.examples.class_mismatch)
    return [rows.examples.class_mismatch]


def read_all_rows(recipe: Recipe, paths: Sequence[Path]) -> Rows:
    """Read the labelled rows of several files as one table. Raises `LearnerError`."""
    tables = [read_rows(recipe, path, labelled=True) for path in paths]
    for rows in tables:
        check_classes(rows, is_strict=recipe.follows_pytorch)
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
        examples=concatenate(examples) if examples else None,
        undeclared=undeclared,
    )
