"""Summarizes a member's data: statistics for the other participants, and warnings for its owner."""

from pathlib import Path
from typing import Any

import numpy as np

from node.learning.data.examples import read_rows
from node.learning.data.features import rows_to_train_on, statistics_of
from node.learning.data.holdout import split_holdout
from node.learning.data.ranges import outside_recipe
from node.learning.data.table import Floats, Rows
from node.learning.spec.recipe import Recipe, parse_recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN


def summarize(
    recipe_json: bytes, data: Path, split_key: bytes = b"", loaded: Rows | None = None
) -> tuple[dict[str, Any], list[bytes]]:
    """Return the header and parts of the reply to a `statistics` request.

    Pass `loaded` to avoid reading `data` again. Raises `LearnerError`.
    """
    recipe = parse_recipe(recipe_json)
    all_rows = read_rows(recipe, data, labelled=True) if loaded is None else loaded
    rows, _ = split_holdout(recipe, all_rows, data, split_key)
    assert rows.labels is not None, "labelled rows have labels"
    notes = list(all_rows.notes)
    if recipe.is_classification:
        notes += _notes_on_classes(recipe, rows.labels)
    if _are_identical(rows):
        notes.append(
            f"all {rows.count} examples have identical inputs, so the model cannot learn to tell them apart: check "
            + ("what load_data returns" if recipe.uses_load_data else "the job's columns")
        )
    return (
        {
            "kind": "done",
            "rows": rows.count,
            "notes": notes,
            "reading": all_rows.reading,
            "outside": outside_recipe(recipe, rows),
        },
        [statistics_of(recipe, rows)],
    )


def _are_identical(rows: Rows) -> bool:
    """Whether there are several rows, and all have the same inputs."""
    columns: list[np.ndarray[Any, Any]] = [*rows.numeric.values(), *rows.codes.values()]
    inputs = columns if rows.examples is None else [rows.examples]
    # Comparing row by row avoids a copy, and usually stops at the second row.
    return rows.count > 1 and all(
        np.array_equal(values[0], values[index], equal_nan=values.dtype.kind == "f")
        for index in range(1, rows.count)
        for values in inputs
    )


def _notes_on_classes(recipe: Recipe, labels: Floats) -> list[str]:
    """Return warnings about classes that are too small, and about data with a single class."""
    names = recipe.classes or ("0", "1")
    is_trainable = rows_to_train_on(recipe, labels) if recipe.privacy is None else np.ones(len(labels), np.bool_)
    notes = [
        f"column {recipe.label_name}: excluded label {names[index]} from training; it has fewer than "
        f"{CATEGORY_ROWS_MIN} rows, which an update could reveal"
        for index in np.unique(labels[~is_trainable]).astype(int)
    ]
    trained_classes = np.unique(labels[is_trainable]).astype(int)
    if len(trained_classes) == 1:
        only_class = names[trained_classes[0]]
        others = " or ".join(name for name in names if name != only_class)
        notes.append(
            f"column {recipe.label_name}: all training rows have label {only_class}; unless another participant has "
            f"rows with label {others}, the model will always predict {only_class}"
        )
    return notes
