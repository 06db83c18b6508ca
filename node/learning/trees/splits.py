"""Chooses the splits of one level from its pooled histograms, and turns the finished levels into a `Tree`.

A growing tree is a complete binary tree in breadth-first order: node `i` of a level has the children `2i` and `2i + 1`
in the next. A node without a split passes all its rows to its left child, which a later sum may still split. Only
integer sums and elementwise IEEE operations are used, so every CPU gets the same bits.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.learning.spec.forest import LEAF, Feature, Tree
from node.learning.spec.trees import Trees
from node.learning.trees.edges import Float32s
from node.learning.trees.layout import BINS_MAX
from node.learning.trees.words import Floats, Integers, require_possible

SPLIT: Final = np.dtype([("feature", "<i2"), ("gain", "<f8"), ("right", "u1", BINS_MAX // 8)])
"""`right` has a bit for each bin of the feature."""
Splits = NDArray[np.void]

_LARGEST: Final = float(np.finfo(np.float32).max)
_ROUNDING: Final = 2.0**-40
"""A gain below this share of the node's own score is a rounding error."""


@dataclass(frozen=True, slots=True)
class Scoring:
    """XGBoost's regularized scores (Chen and Guestrin 2016, equations 5 to 7) of fixed-point sums."""

    settings: Trees
    child_weight: float
    gain_min: float
    exponents: tuple[int, int]

    def gradient(self, sums: Integers) -> Floats:
        """The gradients in `sums[0]`, shrunk by the L1 penalty."""
        gradient = sums[0] * float(np.ldexp(1.0, -self.exponents[0]))
        alpha = self.settings.reg_alpha
        return np.asarray(gradient - np.clip(gradient, -alpha, alpha) if alpha else gradient)

    def cover(self, sums: Integers) -> Floats:
        """The Hessians in `sums[1]`."""
        return np.asarray(sums[1] * float(np.ldexp(1.0, -self.exponents[1])))

    def weight(self, sums: Integers) -> Floats:
        """The Newton step. In a pipeline, a node's Hessian can fall below `child_weight` after it was split off."""
        return -self.gradient(sums) / (np.maximum(self.cover(sums), self.child_weight) + self.settings.reg_lambda)

    def rank(self, sums: Integers) -> Floats:
        """XGBoost's order of categories: by their Newton step, which is 0 for one that is too light for a leaf."""
        return np.where(self.cover(sums) >= self.child_weight, self.weight(sums), 0)

    def score(self, sums: Integers) -> Floats:
        """Twice the reduction of the loss by the Newton step, or -inf for a node that is too light."""
        gradient, cover = self.gradient(sums), self.cover(sums)
        scores = np.full(cover.shape, -np.inf)
        np.divide(gradient * gradient, cover + self.settings.reg_lambda, out=scores, where=cover >= self.child_weight)
        return scores


def levels_of(splits: Splits) -> int:
    """Return the number of finished levels. The next level has `len(splits) + 1` nodes."""
    return len(splits).bit_length()


def goes_right(splits: Splits) -> NDArray[np.uint8]:
    """Return 1 for each node and bin whose rows go right."""
    return np.unpackbits(splits["right"], axis=1)


def node_sums(splits: Splits, histograms: Integers, sizes: Sequence[int]) -> Integers:
    """Return the sums of the next level's nodes, of shape (2, nodes). Rejects histograms that no rows can give."""
    gradients, hessians = histograms
    require_possible(hessians.min() >= 0, "a Hessian is negative")
    require_possible(not ((hessians == 0) & (gradients != 0)).any(), "an empty bin has a gradient")
    sums = np.add.reduceat(histograms, np.cumsum([0, *sizes[:-1]]), axis=2)
    require_possible((sums == sums[:, :, :1]).all(), "the columns' histograms have different totals")
    has_rows = np.ones(1, np.bool_)
    for level in range(levels_of(splits)):
        is_split = splits["feature"][(1 << level) - 1 : (2 << level) - 1] != LEAF
        has_rows = np.stack([has_rows, is_split], axis=1).reshape(-1)
    require_possible(((sums[1, :, 0] > 0) == has_rows).all(), "the rows are not in the tree's nodes")
    return sums[:, :, 0]


def best_splits(
    scoring: Scoring,
    histograms: Integers,
    sums: Integers,
    features: Sequence[int],
    sizes: Sequence[int],
    is_categorical: Sequence[bool],
) -> tuple[Splits, Integers]:
    """Return each node's best split, and the sums of the children, of shape (2, 2 * nodes)."""
    nodes, slots = histograms.shape[1:]
    starts, owner = np.cumsum([0, *sizes[:-1]]), np.repeat(np.arange(len(sizes)), sizes)
    ordered, orders = histograms.copy(), {}
    for at in np.flatnonzero(is_categorical).tolist():
        # The best subset of categories is a prefix of them in the order of their leaf values (Fisher 1958).
        span = slice(starts[at] + 1, starts[at] + sizes[at])
        part = histograms[:, :, span]
        orders[at] = np.argsort(scoring.rank(part), axis=1, kind="stable")
        ordered[:, :, span] = np.take_along_axis(part, orders[at][None], axis=2)
    # Candidate i sends the bins up to slot i left. Those after `slots` do the same, but send missing values right.
    left = ordered.cumsum(axis=2)
    left -= sums[:, :, None] * owner
    with_missing = np.flatnonzero(histograms[1][:, starts].any(axis=0)[owner])
    if len(with_missing):
        left = np.concatenate([left, left[:, :, with_missing] - histograms[:, :, starts[owner[with_missing]]]], axis=2)
    scores = scoring.score(left) + scoring.score(sums[:, :, None] - left)
    best, every = scores.argmax(axis=1), np.arange(nodes)
    own = np.maximum(scoring.score(sums), 0)
    gains = scores[every, best] - own
    is_split = (gains > np.maximum(scoring.gain_min, own * _ROUNDING)) & (gains >= scoring.settings.gamma)
    lefts = np.where(is_split, left[:, every, best], sums)
    rights = sums - lefts

    splits, right = np.zeros(nodes, SPLIT), np.zeros((nodes, BINS_MAX), np.bool_)
    splits["feature"], splits["gain"] = LEAF, np.where(is_split, gains, 0)
    for node in np.flatnonzero(is_split).tolist():
        slot = best[node] if best[node] < slots else with_missing[best[node] - slots]
        at = int(owner[slot])
        is_empty = histograms[1, node, starts[at] : starts[at] + sizes[at]] == 0
        # Without missing values to learn from, they follow the majority. So do categories without rows here.
        default = rights[1, node] > lefts[1, node] if is_empty[0] else best[node] >= slots
        if at in orders:
            right[node, 1 + orders[at][node, slot - starts[at] :]] = True
            right[node, : sizes[at]][is_empty] = default
        else:
            right[node, slot - starts[at] + 1 : sizes[at]] = True
        right[node, 0] = default
        splits["feature"][node] = features[at]
    splits["right"] = np.packbits(right, axis=1)
    return splits, np.stack([lefts, rights], axis=2).reshape(2, -1)


def leaf_values(scoring: Scoring, sums: Integers) -> Float32s:
    """Return what nodes with these sums add to the margin."""
    values = scoring.weight(sums) * scoring.settings.learning_rate
    require_possible((np.abs(values) < _LARGEST).all(), "a leaf's value is too large")
    return (values + 0.0).astype(np.float32)


def tree_of(
    scoring: Scoring, splits: Splits, leaves: Integers, features: Sequence[Feature], edges: Sequence[Float32s]
) -> Tree:
    """Return the tree without the nodes that only pass their rows on. `leaves` has the sums below the last level."""
    levels = [leaves]
    while levels[0].shape[1] > 1:
        levels.insert(0, levels[0].reshape(2, -1, 2).sum(axis=2))
    tested = [*splits["feature"].tolist(), *[LEAF] * leaves.shape[1]]
    right = goes_right(splits)
    positions, left, thresholds, categories = [0], [], [], {}
    for node, position in enumerate(positions):
        while position < len(splits) and tested[position] == LEAF:
            position = 2 * position + 1
        positions[node], index = position, tested[position]
        left.append(LEAF if index == LEAF else len(positions))
        thresholds.append(0.0)
        if index == LEAF:
            continue
        positions += [2 * position + 1, 2 * position + 2]
        bins = np.flatnonzero(right[position, 1:]).tolist()
        if features[index].categories is not None:
            categories[node] = tuple(bins)
        else:
            # A split of missing values from all others has a threshold that no value is below.
            thresholds[node] = edges[index][bins[0] - 1] if bins[0] else -_LARGEST
    sums = np.concatenate(levels, axis=1)[:, positions]
    is_split = np.array(left) != LEAF
    inner = np.where(is_split, positions, 0)
    return Tree(
        feature=np.array(tested, np.int32)[positions],
        left=np.array(left, np.int32),
        threshold=np.array(thresholds, np.float32),
        default_left=is_split & (right[inner, 0] == 0),
        value=leaf_values(scoring, sums),
        gain=np.minimum(splits["gain"][inner] * is_split, _LARGEST).astype(np.float32),
        cover=np.minimum(scoring.cover(sums), _LARGEST).astype(np.float32),
        right_categories=categories,
    )
