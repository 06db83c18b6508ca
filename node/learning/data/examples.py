"""Loads a job's rows, from the columns that its recipe (training config) declares or with a program's `load_data`."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import numpy as np

from node.learning.data import table
from node.learning.data.table import Rows
from node.learning.program.instance import restart_program
from node.learning.program.loader import ProgramError, read_examples
from node.learning.spec.recipe import Recipe

_BINARY_CLASSES: Final = 2


def read_rows(recipe: Recipe, path: Path, *, labelled: bool, read_as: Sequence[str] = ()) -> Rows:
    """Read the rows in file order, with labels if `labelled`. Raises `LearnerError`."""
    if not recipe.uses_load_data:
        return table.read_rows(recipe, path, labelled=labelled, read_as=read_as)
    # `load_data` may set globals that `build_model` reads, so discard any model that was built before this call.
    restart_program()
    inputs, labels = read_examples(recipe, path)
    if recipe.is_classification:
        classes = len(recipe.classes) or _BINARY_CLASSES
        if not np.isin(labels, np.arange(classes)).all():
            raise ProgramError(f"load_data must return class indices from 0 to {classes - 1} as targets.")
    return Rows(count=len(inputs), numeric={}, codes={}, labels=labels if labelled else None, notes=(), examples=inputs)
