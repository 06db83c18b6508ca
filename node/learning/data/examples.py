"""Reads a job's examples: rows by the recipe's columns, or by the program that the recipe carries."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import numpy as np

from node.learning.data import table
from node.learning.data.table import Rows
from node.learning.program.instance import restart_program
from node.learning.program.loader import ProgramError, read_examples
from node.learning.spec.recipe import Recipe

_TRUTH: Final = 2


def read_rows(recipe: Recipe, path: Path, *, labelled: bool, read_as: Sequence[str] = ()) -> Rows:
    """The examples of `path` in order, with their labels if `labelled`. Raises `LearnerError`."""
    if not recipe.reads_itself:
        return table.read_rows(recipe, path, labelled=labelled, read_as=read_as)
    # The module may depend on global variables that `load_data` sets.
    restart_program()
    inputs, labels = read_examples(recipe, path)
    if isinstance(recipe.label, str) or recipe.classes:
        classes = len(recipe.classes) or _TRUTH
        if not np.isin(labels, np.arange(classes)).all():
            raise ProgramError(f"load_data must return the place of a class as target, from 0 to {classes - 1}.")
    return Rows(len(inputs), {}, {}, labels if labelled else None, (), examples=inputs)
