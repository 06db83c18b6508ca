"""Evaluates a forest on a float32 feature matrix, in which NaN means missing."""

from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.learning.spec.forest import LEAF, Forest, Tree

BLOCK_ROWS: Final = 8192
"""The rows that pass through trees together, so that they stay in the CPU's cache."""
GROUP_TREES: Final = 32
"""The trees whose lookup tables are in memory together."""


def margins(forest: Forest, features: NDArray[np.float32]) -> NDArray[np.float64]:
    """Return the raw outputs, of shape (rows, outputs). The trees are summed in order, in float64."""
    outputs = len(forest.base)
    total = np.tile(np.array(forest.base, np.float64)[:, None], len(features))
    for first in range(0, len(forest.trees), GROUP_TREES):
        routers = [_Router(tree) for tree in forest.trees[first : first + GROUP_TREES]]
        for start in range(0, len(features), BLOCK_ROWS):
            block = _Block(features[start : start + BLOCK_ROWS])
            for index, router in enumerate(routers, first):
                total[index % outputs, start : start + BLOCK_ROWS] += router.value.take(router.leaves(block))
    return np.ascontiguousarray(total.T)


def leaves_of(tree: Tree, features: NDArray[np.float32]) -> NDArray[np.int32]:
    """Return the node at which each row ends."""
    router, leaves = _Router(tree), np.empty(len(features), np.int32)
    for start in range(0, len(features), BLOCK_ROWS):
        leaves[start : start + BLOCK_ROWS] = router.leaves(_Block(features[start : start + BLOCK_ROWS]))
    return leaves


def predictions(forest: Forest, margins: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return values in the label's units, or probabilities, in the shape of `margins`.

    With two classes, the only column is the probability of the second.
    """
    if forest.objective == "reg:squarederror":
        return margins
    if forest.objective == "binary:logistic":
        return np.asarray(np.exp(-np.logaddexp(0, -margins)))
    odds = np.exp(margins - margins.max(axis=1, keepdims=True))
    return np.asarray(odds / odds.sum(axis=1, keepdims=True))


def depth_of(tree: Tree) -> int:
    """Return the number of splits on the longest path from the root."""
    left, level, depth = tree.left.tolist(), [0], 0
    while level := [left[node] + side for node in level if left[node] != LEAF for side in (0, 1)]:
        depth += 1
    return depth


class _Block:
    """Consecutive rows as one flat array."""

    def __init__(self, features: NDArray[np.float32]) -> None:
        self.cells = features.ravel()
        self.row_starts = np.arange(len(features)) * features.shape[1]
        self.has_missing = bool(np.isnan(self.cells).any())


class _Router:
    """A tree as lookup tables that move all rows down one level at a time. A leaf leads to itself."""

    def __init__(self, tree: Tree) -> None:
        is_leaf, categorical = tree.left == LEAF, list(tree.right_categories)
        self.value = tree.value.astype(np.float64)
        self._depth = depth_of(tree)
        self._feature = np.where(is_leaf, 0, tree.feature).astype(np.intp)
        self._left = np.where(is_leaf, np.arange(len(is_leaf)), tree.left).astype(np.intp)
        self._default_right = ~(tree.default_left | is_leaf)
        # No value is at least NaN, so only numeric splits send rows right by their threshold.
        self._threshold = np.where(is_leaf, np.float32("nan"), tree.threshold)
        self._threshold[categorical] = np.nan
        # The first row serves all other nodes, and the last column all values that no set contains.
        self._last = max((members[-1] + 1 for members in tree.right_categories.values() if members), default=0)
        self._goes_right = np.zeros((len(categorical) + 1, self._last + 1), np.bool_)
        self._set_start = np.zeros(len(is_leaf), np.intp)
        for row, (node, members) in enumerate(tree.right_categories.items(), 1):
            self._goes_right[row].put(members, True)
            self._set_start[node] = row * (self._last + 1)

    def leaves(self, block: _Block) -> NDArray[np.intp]:
        node = np.zeros(len(block.row_starts), np.intp)
        for _ in range(self._depth):
            # The indices are valid, and `wrap` is the fastest mode.
            values = block.cells.take(self._feature.take(node, mode="wrap") + block.row_starts, mode="wrap")
            right = values >= self._threshold.take(node, mode="wrap")
            if block.has_missing:
                right |= np.isnan(values) & self._default_right.take(node, mode="wrap")
            if self._last:
                category = np.fmax(np.fmin(values, self._last), 0).astype(np.intp)
                right |= self._goes_right.take(self._set_start.take(node, mode="wrap") + category, mode="wrap")
            node = self._left.take(node, mode="wrap") + right
        return node
