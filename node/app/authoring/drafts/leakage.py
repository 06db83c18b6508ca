"""Detects target leakage in a draft: an input that restates the outcome, such as `status` next to the label `died`.

A follow-up time gives a binary outcome away without determining it, because the event ends the follow-up. Honest
predictors can be just as strong, so it is recognized by its name or by its distribution.

A draft excludes such a column, and the proposer can uncomment it. Strength alone never excludes a measurement: it must
be a function of the label, or the label a threshold of it. A doubtful column stays, with a remark.
"""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.app.authoring.drafts.columns import ROWS_PER_CATEGORY_MIN, Input
from node.app.text.member_lists import some_of
from node.base.messages import Message
from node.learning.metrics.formulas import evaluate
from node.tables import as_text, plain, typed

LEAKAGE: Final = "possible target leakage"
ROWS_MIN: Final = 50
ROWS_MAX: Final = 20_000
"""A larger table is sampled."""
EXCEPTIONS_MIN: Final = 10
"""The fewest rows outside the largest class. Fewer could match a column by chance."""
ASSOCIATION_MIN: Final = 0.98
FUNCTION_CORRELATION_MIN: Final = 0.9995
"""A logarithm or another unit reaches this despite rounding. A fish's length and weight have about 0.99."""
ROUNDED_ASSOCIATION_MIN: Final = 0.9
"""After rounding, both classes can have the threshold's own value."""
BORDER_ROWS: Final = 5
"""Without a gap, so many rows on each side of a threshold lie within one standard deviation."""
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
_FOLLOW_UP: Final = re.compile(r"follow|surv|futime|^time$", re.IGNORECASE)
_HISTORY: Final = re.compile(r"since|before|prior|times", re.IGNORECASE)

_Array = np.ndarray[Any, Any]


@dataclass(frozen=True, slots=True)
class _Leak:
    reason: str
    is_certain: bool


def without_leaks(
    inputs: Sequence[Input], targets: Sequence[Input], table: Any, names: Collection[str]
) -> tuple[list[Input], list[str]]:
    """Exclude the inputs that restate one of `targets`, and remark on those that may. Also returns at most one note.

    Only the inputs in `names` are examined.
    """
    if table.num_rows > ROWS_MAX:
        table = table.take(np.random.default_rng(0).choice(table.num_rows, ROWS_MAX, replace=False))
    outcomes = [(target, values_of(target, table)) for target in targets]
    leaks = {}
    for column in inputs:
        if column.is_taken and column.name in names and (leak := _worst_leak(column, table, outcomes)):
            leaks[column.name] = leak
    excluded = [name for name, leak in leaks.items() if leak.is_certain]
    if len(excluded) == sum(column.is_taken for column in inputs):
        # A job needs an input, and the table's owner has chosen these alone.
        excluded = []
    checked = [_marked(column, leaks.get(column.name), is_excluded=column.name in excluded) for column in inputs]
    if not excluded:
        return checked, []
    note = Message.finding(
        "label-restated",
        "left out {columns}, which would give {label} away. Uncomment any that you will know when you predict",
        columns=some_of(excluded),
        label=targets[0].name,
    )
    return checked, [note]


def _marked(column: Input, leak: _Leak | None, *, is_excluded: bool) -> Input:
    if leak is None:
        return column
    if is_excluded:
        return replace(column, why_not=Message.of("target leakage: {reason}", reason=leak.reason))
    return replace(
        column, remarks=(*column.remarks, Message.of("possible target leakage: {reason}", reason=leak.reason))
    )


def values_of(column: Input, table: Any) -> _Array:
    """A column's numbers, or else a code for each distinct value. Missing values are NaN."""
    cells = plain(table[column.name].combine_chunks())
    values = typed("number", cells)[0] if column.kind == "numeric" else pc.dictionary_encode(as_text(cells)).indices
    return np.asarray(values.cast(pa.float64()).to_numpy(zero_copy_only=False))


def may_leak(column: Input) -> bool:
    """Whether `without_leaks` has kept this input with a remark."""
    return any(remark.startswith(LEAKAGE) for remark in column.remarks)


def _worst_leak(column: Input, table: Any, outcomes: Sequence[tuple[Input, _Array]]) -> _Leak | None:
    values = values_of(column, table)
    if len(values) < ROWS_MIN:
        return None
    leaks = filter(None, (_leak(column, values, target, outcome) for target, outcome in outcomes))
    return max(leaks, key=lambda leak: leak.is_certain, default=None)


def _leak(column: Input, values: _Array, target: Input, outcome: _Array) -> _Leak | None:
    determines = Message.of("it almost determines {label}", label=target.name)
    if target.kind == "numeric":
        correlation = rank_correlation(values, outcome) if column.kind == "numeric" else 0.0
        if correlation < ASSOCIATION_MIN:
            return None
        return _Leak(determines, is_certain=correlation >= FUNCTION_CORRELATION_MIN)
    # A date of death gives the outcome away by being present.
    if _error_reduction(np.isnan(values), outcome) >= ASSOCIATION_MIN:
        return _Leak(determines, is_certain=True)
    if _error_reduction(values, outcome) >= ASSOCIATION_MIN:
        # A measurement on a coarse scale can separate the classes too, but then has several values for each.
        is_recoded = column.kind != "numeric" or len(np.unique(values)) <= len(np.unique(outcome)) + 1
        return _Leak(determines, is_certain=is_recoded or _defines_by_threshold(values, outcome))
    if column.kind != "numeric":
        return None
    if _defines_by_threshold(values, outcome):
        return _Leak(Message.of("a threshold of it determines {label}", label=target.name), is_certain=True)
    if (auc := _follow_up_auc(column.name, values, outcome)) is not None:
        # A customer's months of tenure look alike, but predict less, and are known in advance.
        is_certain = auc >= UNNAMED_AUC_MIN or _FOLLOW_UP.search(column.name) is not None
        reason = Message.of(
            "it looks like a follow-up time, and alone predicts {label} with AUC {auc:.2f}", label=target.name, auc=auc
        )
        return _Leak(reason, is_certain)
    if _error_reduction(_best_split(values, outcome), outcome) >= ASSOCIATION_MIN:
        return _Leak(determines, is_certain=False)
    return None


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


def _defines_by_threshold(values: _Array, outcome: _Array) -> bool:
    """Whether two classes meet at one value. An honest predictor's classes overlap, or else have a gap between them."""
    is_complete = np.isfinite(values) & ~np.isnan(outcome)
    values, labels = values[is_complete], outcome[is_complete]
    classes, counts = np.unique(labels, return_counts=True)
    if len(classes) != 2 or counts.min() < EXCEPTIONS_MIN:
        return False
    low, high = sorted((np.sort(values[labels == one]) for one in classes), key=np.mean)
    if low[-1] > high[0] or _error_reduction(_best_split(values, labels), labels) < ROUNDED_ASSOCIATION_MIN:
        return False
    if low[0] == low[-1] or high[0] == high[-1]:
        # Only one class has an amount, such as the cost of a claim.
        return bool(low[-1] < high[0])
    width = high[BORDER_ROWS - 1] - low[-BORDER_ROWS]
    return bool(width <= min(low.std(), high.std()))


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
