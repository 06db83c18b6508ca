"""Detects target leakage in a draft: an input that restates the outcome, such as `status` next to the label `died`.

A follow-up time gives a binary outcome away without determining it, because the event ends the follow-up. Honest
predictors can be just as strong, so it is recognized by its name or by its distribution.

Such a column stays in the draft with a warning, because only the proposer knows when its values become available.
"""

import re
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.app.authoring.drafts.columns import ROWS_PER_CATEGORY_MIN, Input
from node.learning.metrics.formulas import evaluate
from node.tables import as_text, plain, typed

LEAKAGE: Final = "possible target leakage"
ROWS_MIN: Final = 50
ROWS_MAX: Final = 20_000
"""A larger table is sampled."""
EXCEPTIONS_MIN: Final = 10
"""The fewest rows outside the largest class. Fewer could match a column by chance."""
ASSOCIATION_MIN: Final = 0.98
DISTINCT_TIMES_MIN: Final = 20
"""A column with fewer values is more likely a grade or a count."""
NAMED_AUC_MIN: Final = 0.7
NAMED_START_MAX: Final = 0.3
"""The early class's first decile, as a share of the late class's median. Ages and lab values start far from zero."""
UNNAMED_AUC_MIN: Final = 0.85
UNNAMED_START_MAX: Final = 0.1
UNNAMED_END_MAX: Final = 1.5
"""The late class's last decile, in the same unit. The end of a study limits its follow-up."""

_DURATION: Final = re.compile(r"time|days|weeks|months|duration|follow|surv", re.IGNORECASE)
_HISTORY: Final = re.compile(r"since|before|prior|times", re.IGNORECASE)

_Array = np.ndarray[Any, Any]


def with_leakage_warnings(
    inputs: Sequence[Input], targets: Sequence[Input], table: Any, names: Collection[str]
) -> tuple[list[Input], list[str]]:
    """Return the inputs, with a remark on each that gives away one of `targets`, and a note for each remark.

    Only the inputs in `names` are examined.
    """
    if table.num_rows > ROWS_MAX:
        table = table.take(np.random.default_rng(0).choice(table.num_rows, ROWS_MAX, replace=False))
    outcomes = [(target, values_of(target, table)) for target in targets]
    checked, notes = [], []
    for column in inputs:
        values = values_of(column, table) if column.is_taken and column.name in names else None
        reasons = [] if values is None else [_why_leaks(column, values, one, outcome) for one, outcome in outcomes]
        remarks = [f"{LEAKAGE}: {reason}" for reason in reasons if reason][:1]
        notes += [f"column {column.name}: {one}. Remove it unless it is known at prediction time" for one in remarks]
        checked.append(replace(column, remarks=(*column.remarks, *remarks)))
    return checked, notes


def values_of(column: Input, table: Any) -> _Array:
    """A column's numbers, or else a code for each distinct value. Missing values are NaN."""
    cells = plain(table[column.name].combine_chunks())
    values = typed("number", cells)[0] if column.kind == "numeric" else pc.dictionary_encode(as_text(cells)).indices
    return np.asarray(values.cast(pa.float64()).to_numpy(zero_copy_only=False))


def may_leak(column: Input) -> bool:
    """Whether `with_leakage_warnings` has warned of this input."""
    return any(remark.startswith(LEAKAGE) for remark in column.remarks)


def _why_leaks(column: Input, values: _Array, target: Input, outcome: _Array) -> str:
    if len(values) < ROWS_MIN:
        return ""
    if _determines(column, values, target, outcome):
        return f"it almost determines {target.name}"
    if column.kind != "numeric" or target.kind == "numeric":
        return ""
    if (auc := _follow_up_auc(column.name, values, outcome)) is None:
        return ""
    return f"it looks like a follow-up time, and alone predicts {target.name} with AUC {auc:.2f}"


def _follow_up_auc(name: str, values: _Array, outcome: _Array) -> float | None:
    """The AUC of a column that looks like the time to a binary outcome or to censoring. None for any other."""
    is_complete = np.isfinite(values) & ~np.isnan(outcome)
    times, labels = values[is_complete], outcome[is_complete]
    classes, counts = np.unique(labels, return_counts=True)
    if len(classes) != 2 or counts.min() < EXCEPTIONS_MIN:
        return None
    if times.min() < 0 or len(np.unique(times)) < DISTINCT_TIMES_MIN:
        return None
    # The label may be 1 for the event or for survival.
    is_late = labels == classes[1]
    # `evaluate` takes probabilities, and only their order matters.
    auc = evaluate(is_late.astype(np.float64), times / times.max()).auc or 0.0
    if auc < 0.5:
        is_late = ~is_late
        auc = 1 - auc
    start = np.quantile(times[~is_late], 0.1)
    median, end = np.quantile(times[is_late], [0.5, 0.9])
    is_history = _HISTORY.search(name) is not None
    if _DURATION.search(name) and not is_history:
        is_follow_up = auc >= NAMED_AUC_MIN and start <= NAMED_START_MAX * median
    elif end > UNNAMED_END_MAX * median and (is_history or is_late.mean() < 0.5):
        # A marker is near zero in the healthy majority, and has a long tail in the others. So has a recency.
        is_follow_up = False
    else:
        is_follow_up = auc >= UNNAMED_AUC_MIN and start <= UNNAMED_START_MAX * median
    return auc if is_follow_up else None


def _determines(column: Input, values: _Array, target: Input, outcome: _Array) -> bool:
    if target.kind == "numeric":
        return column.kind == "numeric" and rank_correlation(values, outcome) >= ASSOCIATION_MIN
    # A date of death gives the outcome away by being present.
    groupings = [values, np.isnan(values)]
    if column.kind == "numeric":
        groupings.append(_best_split(values, outcome))
    return max(_error_reduction(groups, outcome) for groups in groupings) >= ASSOCIATION_MIN


def _best_split(values: _Array, classes: _Array) -> _Array:
    """Whether each value exceeds the threshold that best separates the largest class from the others."""
    labels = np.unique(classes, return_inverse=True)[1]
    is_largest = labels == np.bincount(labels).argmax()
    thresholds, ranks = np.unique(values, return_inverse=True)
    # At each threshold, how far the largest class outnumbers the others among the rows up to it.
    leads = np.cumsum(np.bincount(ranks, np.where(is_largest, 1, -1)))
    best = np.abs(2 * leads - leads[-1]).argmax()
    return np.asarray(values > thresholds[best])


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
