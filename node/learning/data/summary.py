"""Sums up a member's rows: what the participants get of them, and what their owner should hear."""

from pathlib import Path
from typing import Any

import numpy as np

from node.learning.data.examples import read_rows
from node.learning.data.features import rows_to_train_on, statistics_of
from node.learning.data.holdout import set_apart
from node.learning.data.ranges import outside_recipe
from node.learning.data.table import Floats, Rows
from node.learning.spec.recipe import Numeric, Recipe, parse_recipe
from node.learning.spec.statistics import CATEGORY_ROWS_MIN


def summarise(
    recipe: bytes, data: Path, split_key: bytes = b"", loaded: Rows | None = None
) -> tuple[dict[str, Any], list[bytes]]:
    """The answer to `statistics`, header and parts. `loaded` saves reading `data` again. Raises `LearnerError`."""
    declared = parse_recipe(recipe)
    read = read_rows(declared, data, labelled=True) if loaded is None else loaded
    rows, _ = set_apart(declared, read, data, split_key)
    assert rows.labels is not None, "labelled rows have labels"
    notes = list(read.notes)
    if not isinstance(declared.label, Numeric):
        notes += _notes_on_classes(declared, rows.labels)
    if _are_identical(rows):
        notes.append(
            f"all {rows.count} examples have identical inputs, so the model cannot learn to tell them apart: check "
            + ("what load_data returns" if declared.reads_itself else "the job's columns")
        )
    return (
        {
            "kind": "done",
            "rows": rows.count,
            "notes": notes,
            "reading": read.reading,
            "outside": outside_recipe(declared, rows),
        },
        [statistics_of(declared, rows)],
    )


def _are_identical(rows: Rows) -> bool:
    """Whether there are several rows, and all have the same inputs."""
    columns: list[np.ndarray[Any, Any]] = [*rows.numeric.values(), *rows.codes.values()]
    inputs = columns if rows.examples is None else [rows.examples]
    # Row by row, which needs no copy and usually ends at the second one.
    return rows.count > 1 and all(
        np.array_equal(values[0], values[at], equal_nan=values.dtype.kind == "f")
        for at in range(1, rows.count)
        for values in inputs
    )


def _notes_on_classes(declared: Recipe, labels: Floats) -> list[str]:
    """What the owner should hear of classes that have too few rows, or no others beside them."""
    names = declared.classes or ("0", "1")
    kept = rows_to_train_on(declared, labels)
    notes = [
        f"column {declared.label_name}: under {CATEGORY_ROWS_MIN} rows have the label {names[place]}; an update would "
        "tell of them, so that they are left out"
        for place in np.unique(labels[~kept]).astype(int)
    ]
    found = np.unique(labels[kept]).astype(int)
    if len(found) == 1:
        own = names[found[0]]
        others = " or ".join(name for name in names if name != own)
        notes.append(
            f"column {declared.label_name}: all rows that are trained on are {own}; unless another participant has "
            f"rows that are {others}, the model learns to answer {own} whatever it is asked"
        )
    return notes
