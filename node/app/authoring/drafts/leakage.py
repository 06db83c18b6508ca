"""Detects target leakage in a draft: an input that restates the outcome, such as `status` next to the label `died`.

Such a column stays in the draft with a warning, because only the proposer knows when its values become available.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.app.authoring.drafts.columns import ROWS_PER_CATEGORY_MIN, Input
from node.tables import as_text, plain, typed

ROWS_MIN: Final = 50
ROWS_MAX: Final = 20_000
"""A larger table is sampled."""
EXCEPTIONS_MIN: Final = 10
"""The fewest rows outside the largest class. Fewer could match a column by chance."""
ASSOCIATION_MIN: Final = 0.98

_Array = np.ndarray[Any, Any]


def with_leakage_warnings(
    inputs: Sequence[Input], targets: Sequence[Input], table: Any, names: Collection[str]
) -> tuple[list[Input], list[str]]:
    """Return the inputs, with a remark on each that almost determines one of `targets`, and a note for each remark.

    Only the inputs in `names` are examined.
    """
    if table.num_rows > ROWS_MAX:
        table = table.take(np.random.default_rng(0).choice(table.num_rows, ROWS_MAX, replace=False))
    outcomes = [(target, values_of(target, table)) for target in targets]
    checked, notes = [], []
    for column in inputs:
        values = values_of(column, table) if column.is_taken and column.name in names else None
        leaked = [one.name for one, outcome in outcomes if values is not None and _leaks(column, values, one, outcome)]
        remarks = [f"possible target leakage: it almost determines {name}" for name in leaked[:1]]
        notes += [f"column {column.name}: {one}. Remove it unless it is known at prediction time" for one in remarks]
        checked.append(replace(column, remarks=(*column.remarks, *remarks)))
    return checked, notes


def values_of(column: Input, table: Any) -> _Array:
    """A column's numbers, or else a code for each distinct value. Missing values are NaN."""
    cells = plain(table[column.name].combine_chunks())
    values = typed("number", cells)[0] if column.kind == "numeric" else pc.dictionary_encode(as_text(cells)).indices
    return np.asarray(values.cast(pa.float64()).to_numpy(zero_copy_only=False))


def _leaks(column: Input, values: _Array, target: Input, outcome: _Array) -> bool:
    if len(values) < ROWS_MIN:
        return False
    if target.kind == "numeric":
        return column.kind == "numeric" and rank_correlation(values, outcome) >= ASSOCIATION_MIN
    # A date of death gives the outcome away by being present.
    return max(_error_reduction(values, outcome), _error_reduction(np.isnan(values), outcome)) >= ASSOCIATION_MIN


def _error_reduction(values: _Array, classes: _Array) -> float:
    """Goodman and Kruskal's lambda (1954): the share of the majority-class rule's errors that knowing `values` avoids.

    It is 0 if there are too few rows to tell.
    """
    groups, labels = (np.unique(one, return_inverse=True)[1] for one in (values, classes))
    errors = len(labels) - np.bincount(labels).max()
    if errors < EXCEPTIONS_MIN or (groups.max() + 1) * ROWS_PER_CATEGORY_MIN > len(labels):
        return 0.0
    counts = np.zeros((groups.max() + 1, labels.max() + 1), np.int32)
    np.add.at(counts, (groups, labels), 1)
    return float(1 - (len(labels) - counts.max(axis=1).sum()) / errors)


def rank_correlation(first: _Array, second: _Array) -> float:
    """The magnitude of Spearman's correlation over the complete rows, or 0 if there are too few rows to tell."""
    is_complete = ~(np.isnan(first) | np.isnan(second))
    ranks = [np.searchsorted(np.sort(one[is_complete]), one[is_complete]) for one in (first, second)]
    if is_complete.sum() < ROWS_MIN or not all(one.any() for one in ranks):
        return 0.0
    return float(abs(np.asarray(np.corrcoef(ranks))[0, 1]))
