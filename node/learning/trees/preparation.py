"""The sums before the first tree. They find the total weight, the initial margins, the categories and the bin edges.

`Site` writes the reals of a sum first, then the counts, and `advance_preparation` reads them in that order.
"""

import math
from dataclasses import replace
from typing import Final

import numpy as np

from node.base.ml.ports import LearnerError
from node.learning.spec import statistics
from node.learning.spec.forest import Feature
from node.learning.trees import edges
from node.learning.trees.layout import CATEGORIES_MAX, Layout
from node.learning.trees.objectives import base_of, class_weights_of
from node.learning.trees.state import LABELS_SUM, WEIGHTS_SUM, State
from node.learning.trees.words import Integers, Total, require_possible

CATEGORY_ROWS_MIN: Final = 20
"""A category with fewer training rows counts as missing, and the model doesn't name it."""
FIRST_VOTE: Final = 1 << 20
"""What a member gives its most common category. Its nth gets 1/n of that."""

_LARGEST: Final = float(np.finfo(np.float32).max)


def advance_preparation(layout: Layout, state: State, total: Total) -> State:
    """Read the rest of a sum, after its losses if it has any. The result has `edges` if boosting can begin."""
    if state.sums == WEIGHTS_SUM:
        state = _read_categories(layout, _read_weights(state, total), total)
    elif state.sums == LABELS_SUM:
        state = _read_labels(layout, state, total)
    buckets = tuple(
        edges.refine(own, total.counts(edges.counts_in(own)), bins)
        for own, bins in zip(state.buckets, layout.bins, strict=True)
    )
    require_possible(all(own["rows"].sum() <= state.rows for own in buckets), "a column has more values than rows")
    if not state.training_loss or any(own["is_open"].any() for own in buckets):
        return replace(state, buckets=buckets)
    found = tuple(map(edges.edges_of, buckets, layout.bins, strict=False))
    numeric = [at for at, own in enumerate(buckets) if len(found[at]) or 0 < own["rows"].sum() < state.rows]
    if not numeric and not state.usable:
        raise LearnerError(
            f"No column can be split. A numeric column needs two different values with {edges.ROWS_MIN} training rows "
            f"on each side, and a category needs {CATEGORY_ROWS_MIN} rows. Add rows or other columns."
        )
    return replace(state, buckets=(), edges=found, usable=tuple(sorted([*state.usable, *numeric])))


def votes_for(counts: Integers) -> Integers:
    """Return a member's votes for a column's categories, from its own row counts.

    The weights are those of the D'Hondt method, so members with different categories take turns, whatever their sizes,
    and a category that several have ranks higher. A category with too few rows to be named gets no vote.
    """
    votes = np.empty_like(counts)
    votes[np.argsort(-counts, kind="stable")] = FIRST_VOTE // np.arange(1, len(counts) + 1)
    return np.where(counts >= statistics.CATEGORY_ROWS_MIN, votes, 0)


def _read_weights(state: State, total: Total) -> State:
    [weight], [rows] = total.reals(1), total.counts(1).tolist()
    require_possible(weight >= 0 and (weight > 0) == (rows > 0), "the weights do not match the rows")
    if not rows:
        raise LearnerError("No training row has a positive weight. Check the weight column.")
    return replace(state, rows=rows, mean_weight=weight / rows)


def _read_categories(layout: Layout, state: State, total: Total) -> State:
    features, usable = list(state.features), []
    for index, feature in enumerate(state.features):
        if feature.categories is None:
            continue
        counts = total.counts(len(feature.categories))
        require_possible(counts.sum() <= state.rows, "a column has more values than rows")
        votes = total.counts(len(counts)) if layout.is_contested(len(counts)) else counts
        # A start forest keeps its categories.
        if not state.base:
            features[index], counts = _elected(feature, counts, votes)
        if 0 < counts.max(initial=0) < state.rows:
            usable.append(index)
    return replace(state, features=tuple(features), usable=tuple(usable))


def _elected(feature: Feature, counts: Integers, votes: Integers) -> tuple[Feature, Integers]:
    ranked = np.lexsort((-counts, -votes))
    kept = np.sort(ranked[counts[ranked] >= CATEGORY_ROWS_MIN][:CATEGORIES_MAX])
    names = feature.categories or ()
    return replace(feature, categories=tuple(names[at] for at in kept)), counts[kept]


def _read_labels(layout: Layout, state: State, total: Total) -> State:
    classes = len(class_weights_of(layout.recipe))
    weight, held_out, *sums = total.reals(2 + max(1, classes))
    require_possible(weight > 0 and held_out >= 0 and (not classes or min(sums) >= 0), "a weight is not positive")
    require_possible(
        not classes or abs(math.fsum(sums) - weight) <= weight * 1e-9, "the classes' weights do not add up"
    )
    base = np.array(state.base) if state.base else base_of(layout.recipe, weight, sums)
    require_possible((np.abs(base) <= _LARGEST).all(), "the label's mean is too large")
    return replace(state, weights=(weight, held_out), base=tuple(base.astype(np.float32).tolist()))
