"""Chooses the splits of one level from its pooled histograms, and turns the finished levels into a `Tree`.

A growing tree is a complete binary tree in breadth-first order: node `i` of a level has the children `2i` and `2i + 1`
in the next. A node without a split passes all its rows to its left child, which a later sum may still split. Only
integer sums and elementwise IEEE operations are used, so every CPU gets the same bits.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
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
    directions: tuple[int, ...]
    """Each feature's monotone constraint: 1, -1, or 0 for none."""

    def gradient(self, sums: Integers) -> Floats:
        """The gradients in `sums[0]`, shrunk by the L1 penalty."""
        gradient = sums[0] * math.ldexp(1.0, -self.exponents[0])
        alpha = self.settings.reg_alpha
        return np.asarray(gradient - np.clip(gradient, -alpha, alpha) if alpha else gradient)

    def cover(self, sums: Integers) -> Floats:
        """The Hessians in `sums[1]`."""
        return np.asarray(sums[1] * math.ldexp(1.0, -self.exponents[1]))

    def weight(self, sums: Integers) -> Floats:
        """The Newton step. In a pipeline, a node's Hessian can fall below `child_weight` after it was split off."""
        return -self.gradient(sums) / (np.maximum(self.cover(sums), self.child_weight) + self.settings.reg_lambda)

    def rank(self, sums: Integers) -> Floats:
        """XGBoost's order of categories: by their Newton step, which is 0 for one that is too light for a leaf."""
        return np.where(self.cover(sums) >= self.child_weight, self.weight(sums), 0)

    def score(self, sums: Integers) -> Floats:
        """Twice the reduction of the loss by the Newton step, or -inf for a node that is too light."""
        gradient, cover = self.gradient(sums), self.cover(sums)
        is_light = cover < self.child_weight
        # In place and without a mask, because this runs for every bin of every node.
        cover += self.settings.reg_lambda
        scores = np.square(gradient, out=gradient)
        with np.errstate(divide="ignore", invalid="ignore"):
            scores /= cover
        np.putmask(scores, is_light, -np.inf)
        return scores

    def bounded_weight(self, sums: Integers, bounds: Floats) -> Floats:
        """The best step from `bounds[0]` to `bounds[1]`."""
        return np.asarray(np.clip(self.weight(sums), bounds[0], bounds[1]))

    def bounded_score(self, sums: Integers, bounds: Floats) -> Floats:
        """Like `score`, for the `bounded_weight`. It is negative if the bounds force a step that raises the loss."""
        if not any(self.directions):
            return self.score(sums)
        step, cover = self.bounded_weight(sums, bounds), self.cover(sums)
        linear = sums[0] * math.ldexp(1.0, -self.exponents[0]) * step + self.settings.reg_alpha * np.abs(step)
        scores = -2 * linear - (cover + self.settings.reg_lambda) * step * step
        return np.asarray(np.where(cover >= self.child_weight, scores, -np.inf))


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
        has_rows = np.stack([has_rows, _tested(splits, level) != LEAF], axis=1).reshape(-1)
    require_possible(((sums[1, :, 0] > 0) == has_rows).all(), "the rows are not in the tree's nodes")
    return sums[:, :, 0]


def node_bounds(scoring: Scoring, splits: Splits, leaves: Integers) -> list[Floats]:
    """Return the lowest and highest allowed step of each level's nodes. `leaves` has the sums below the last level.

    As in XGBoost, children inherit their parent's bounds, and a split on a constrained feature divides them midway
    between the children's steps. Gradients change while a pipelined tree grows, so all bounds follow from the latest
    sums. If those have reversed the children's order, the parent's own step divides the bounds.
    """
    bounds = [np.array([[-np.inf], [np.inf]])]
    if not any(scoring.directions):
        return [bounds[0].repeat(1 << level, axis=1) for level in range(levels_of(splits) + 1)]
    for level, (parents, children) in enumerate(pairwise(_level_sums(leaves))):
        tested, below = _tested(splits, level), bounds[-1].repeat(2, axis=1)
        directions = np.where(tested == LEAF, 0, np.take(scoring.directions, tested))
        left, right = scoring.bounded_weight(children, below).reshape(-1, 2).T
        is_ordered = directions * (right - left) >= 0
        middle = np.where(is_ordered, (left + right) / 2, scoring.bounded_weight(parents, bounds[-1]))
        nodes = np.flatnonzero(directions)
        higher = 2 * nodes + (directions[nodes] > 0)
        below[0, higher] = below[1, higher ^ 1] = middle[nodes]
        bounds.append(below)
    return bounds


def best_splits(
    scoring: Scoring,
    histograms: Integers,
    sums: Integers,
    bounds: Floats,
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
    # Each feature's bins add up to `sums`, so subtracting that restarts the running sum at the next feature.
    ordered[:, :, starts[1:]] -= sums[:, :, None]
    left = ordered.cumsum(axis=2, out=ordered)
    with_missing = np.flatnonzero(histograms[1][:, starts].any(axis=0)[owner])
    if len(with_missing):
        left = np.concatenate([left, left[:, :, with_missing] - histograms[:, :, starts[owner[with_missing]]]], axis=2)
    directions = np.take(scoring.directions, features)[np.concatenate([owner, owner[with_missing]])]
    scores = _split_scores(scoring, left, sums[:, :, None] - left, bounds[:, :, None], directions)
    best, every = scores.argmax(axis=1), np.arange(nodes)
    own = np.nan_to_num(scoring.bounded_score(sums, bounds), neginf=0)
    gains = scores[every, best] - own
    is_split = (gains > np.maximum(scoring.gain_min, np.abs(own) * _ROUNDING)) & (gains >= scoring.settings.gamma)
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


def leaf_values(scoring: Scoring, sums: Integers, bounds: Floats) -> Float32s:
    """Return what nodes with these sums and bounds add to the margin."""
    values = scoring.bounded_weight(sums, bounds) * scoring.settings.learning_rate
    require_possible((np.abs(values) < _LARGEST).all(), "a leaf's value is too large")
    return (values + 0.0).astype(np.float32)


def tree_of(
    scoring: Scoring, splits: Splits, leaves: Integers, features: Sequence[Feature], edges: Sequence[Float32s]
) -> Tree:
    """Return the tree without the nodes that only pass their rows on. `leaves` has the sums below the last level."""
    tested = [*splits["feature"].tolist(), *[LEAF] * leaves.shape[1]]
    right = goes_right(splits)
    first_right = right[:, 1:].argmax(axis=1).tolist()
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
        if features[index].categories is not None:
            categories[node] = tuple(np.flatnonzero(right[position, 1:]).tolist())
        elif first_right[position]:
            thresholds[node] = edges[index][first_right[position] - 1]
        else:
            # A split of missing values from all others has a threshold below or above every value.
            thresholds[node] = -_LARGEST if right[position, 1] else _LARGEST
    sums = np.concatenate(_level_sums(leaves), axis=1)[:, positions]
    bounds = np.concatenate(node_bounds(scoring, splits, leaves), axis=1)[:, positions]
    is_split = np.array(left) != LEAF
    inner = np.where(is_split, positions, 0)
    return Tree(
        feature=np.array(tested, np.int32)[positions],
        left=np.array(left, np.int32),
        threshold=np.array(thresholds, np.float32),
        default_left=is_split & (right[inner, 0] == 0),
        value=leaf_values(scoring, sums, bounds),
        gain=np.minimum(splits["gain"][inner] * is_split, _LARGEST).astype(np.float32),
        cover=np.minimum(scoring.cover(sums), _LARGEST).astype(np.float32),
        right_categories=categories,
    )


def _split_scores(
    scoring: Scoring, left: Integers, right: Integers, bounds: Floats, directions: NDArray[np.intp]
) -> Floats:
    """The sum of the children's scores for each node and candidate, or -inf if their steps break its constraint."""
    scores = scoring.bounded_score(left, bounds) + scoring.bounded_score(right, bounds)
    if directions.any():
        rise = scoring.bounded_weight(right, bounds) - scoring.bounded_weight(left, bounds)
        scores[directions * rise < 0] = -np.inf
    return scores


def _level_sums(leaves: Integers) -> list[Integers]:
    levels = [leaves]
    while levels[0].shape[1] > 1:
        levels.insert(0, levels[0].reshape(2, -1, 2).sum(axis=2))
    return levels


def _tested(splits: Splits, level: int) -> NDArray[np.int16]:
    return splits["feature"][(1 << level) - 1 : (2 << level) - 1]
