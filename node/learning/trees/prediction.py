"""Evaluates a forest on a float32 feature matrix, in which NaN means missing.

Following each row down a tree takes several gathers per level, which NumPy does slowly. So every split is tested on a
whole column instead, and the rows that reach a node are a bitset. Trees share most thresholds, so tests are cached.
"""

from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.learning.spec.forest import LEAF, Forest, Tree

BLOCK_ROWS: Final = 1 << 16
CACHED_TESTS_MAX: Final = 4096
"""Each takes one bit per row of a block."""

_Bits = NDArray[np.uint8]
"""One bit per row."""


def margins(forest: Forest, features: NDArray[np.float32]) -> NDArray[np.float64]:
    """Return the raw outputs, of shape (rows, outputs). The trees are summed in order, in float64."""
    total = np.tile(np.array(forest.base, np.float64)[:, None], len(features))
    for start in range(0, len(features), BLOCK_ROWS):
        block = _Block(features[start : start + BLOCK_ROWS])
        for index, tree in enumerate(forest.trees):
            leaves, paths = block.paths(tree)
            total[index % len(total), start : start + BLOCK_ROWS] += tree.value[leaves].astype(np.float64).take(paths)
    return np.ascontiguousarray(total.T)


def leaves_of(tree: Tree, features: NDArray[np.float32]) -> NDArray[np.int32]:
    """Return the node at which each row ends."""
    nodes = np.empty(len(features), np.int32)
    for start in range(0, len(features), BLOCK_ROWS):
        leaves, paths = _Block(features[start : start + BLOCK_ROWS]).paths(tree)
        nodes[start : start + BLOCK_ROWS] = leaves.take(paths)
    return nodes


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
    """Consecutive rows, with the results of the tests that trees have made on them."""

    def __init__(self, features: NDArray[np.float32]) -> None:
        self._features = features
        self._all_rows = np.packbits(np.ones(len(features), np.bool_))
        self._columns: dict[int, tuple[NDArray[np.float32], _Bits]] = {}
        self._codes: dict[int, tuple[NDArray[np.intp], int]] = {}
        self._tests: dict[tuple[int, float], _Bits] = {}

    def paths(self, tree: Tree) -> tuple[NDArray[np.int32], NDArray[np.unsignedinteger]]:
        """Return the leaf of each path, and each row's path, whose bit d says that it went right at depth d."""
        count = len(self._features)
        left = tree.left.tolist()
        depth = depth_of(tree)
        leaves, paths = np.zeros(1 << depth, np.int32), np.zeros(count, np.min_scalar_type((1 << depth) - 1))
        level: list[tuple[int, int, _Bits]] = [(0, 0, self._all_rows)]
        for bit in (1 << at for at in range(depth)):
            went_right, below = np.zeros((count + 7) // 8, np.uint8), []
            for node, path, rows in level:
                if left[node] == LEAF:
                    leaves[path] = node
                    continue
                # A few rows reach only a few of the splits.
                if not np.count_nonzero(rows):
                    continue
                right = rows & self._goes_right(tree, node)
                went_right |= right
                below += [(left[node], path, rows ^ right), (left[node] + 1, path | bit, right)]
            paths |= np.unpackbits(went_right, count=count) * paths.dtype.type(bit)
            level = below
        for node, path, _ in level:
            leaves[path] = node
        return leaves, paths

    def _goes_right(self, tree: Tree, node: int) -> _Bits:
        """The rows that a split would send to its right child."""
        feature = tree.feature.item(node)
        right = self._test(feature, tree.right_categories.get(node, tree.threshold.item(node)))
        return right if tree.default_left.item(node) else right | self._column(feature)[1]

    def _test(self, feature: int, rule: float | tuple[int, ...]) -> _Bits:
        """The rows whose value is at least a threshold, or among some categories."""
        if not isinstance(rule, float):
            codes, size = self._codes_of(feature)
            is_member = np.zeros(max(size, max(rule, default=0) + 1) + 1, np.bool_)
            is_member.put(rule, True)
            return np.packbits(is_member.take(codes))
        if (bits := self._tests.get((feature, rule))) is None:
            bits = np.packbits(self._column(feature)[0] >= np.float32(rule))
            if len(self._tests) < CACHED_TESTS_MAX:
                self._tests[feature, rule] = bits
        return bits

    def _column(self, feature: int) -> tuple[NDArray[np.float32], _Bits]:
        """A feature's values, and the rows in which it is missing."""
        if feature not in self._columns:
            values = np.ascontiguousarray(self._features[:, feature])
            self._columns[feature] = values, np.packbits(np.isnan(values))
        return self._columns[feature]

    def _codes_of(self, feature: int) -> tuple[NDArray[np.intp], int]:
        """A categorical feature's indices, with -1 for missing values, and their upper bound."""
        if feature not in self._codes:
            codes = np.fmax(self._column(feature)[0], -1).astype(np.intp)
            self._codes[feature] = codes, int(codes.max()) + 1
        return self._codes[feature]
