"""The loops over all rows: the histograms of the growing trees' levels, and routing rows to the next level.

Adding a row to a histogram costs a few nanoseconds, and far more than any vectorized operation. So trees that use the
same feature share one pass: it fills a joint histogram over all their nodes, of which each tree's is a marginal.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray
from scipy.sparse import csr_array

JOINT_CELLS_MAX: Final = 1 << 14
"""Keeps a joint histogram in the CPU's second-level cache."""
ROWS_PER_CELL_MIN: Final = 4
"""With fewer rows, adding up a joint histogram's cells takes longer than another pass."""
BLOCK_ROWS: Final = 1 << 16

Bins = NDArray[np.uint8] | NDArray[np.uint16]
"""One feature's bin of every row."""
Nodes = NDArray[np.uint16]
"""Every row's node, numbered within its level."""
Pairs = NDArray[np.complex128]
"""Every training row's gradient (real part) and Hessian (imaginary part), as whole numbers.

Sums are exact if the magnitudes of each add up to less than 2^53.
"""


@dataclass(frozen=True, slots=True, eq=False)
class Level:
    """The deepest level of a growing tree."""

    features: Sequence[int]
    """The indices of the features that the tree may use."""
    node: Nodes
    nodes: int


def level_histograms(
    columns: Sequence[Bins], sizes: Sequence[int], levels: Sequence[Level], pairs: Pairs
) -> list[NDArray[np.int64]]:
    """Return each level's sums of gradients and of Hessians, of shape (2, nodes, bins).

    Only the first `len(pairs)` rows count. Feature `i` has `sizes[i]` bins, which follow those of the level's previous
    feature.
    """
    rows = len(pairs)
    # SciPy does not check indices.
    assert all(level.node[:rows].max(initial=0) < level.nodes for level in levels), "nodes are within their level"
    sums: list[dict[int, Pairs]] = [{} for _ in levels]
    cells = np.zeros(rows, np.int32)
    for group, features in _passes(sizes, levels, min(JOINT_CELLS_MAX, rows // ROWS_PER_CELL_MIN)).items():
        shape, stride = [levels[index].nodes for index in group], max(sizes[feature] for feature in features)
        joint = _first_cells([levels[index].node[:rows] for index in group], shape, stride)
        # Converting to a dense array adds up duplicate entries, about twice as fast as `np.add.at`.
        entries = csr_array((pairs, cells, np.array([0, rows], np.int32)), shape=(1, math.prod(shape) * stride))
        for feature in features:
            bins = columns[feature][:rows]
            assert bins.max(initial=0) < sizes[feature], "bins are within their feature"
            np.add(joint, bins, out=entries.indices)
            histogram = entries.toarray().reshape(*shape, stride)[..., : sizes[feature]]
            for axis, index in enumerate(group):
                sums[index][feature] = histogram.sum(tuple(other for other in range(len(group)) if other != axis))
    joined = (np.hstack([own[feature] for feature in level.features]) for level, own in zip(levels, sums, strict=True))
    return [np.stack([histogram.real, histogram.imag]).astype(np.int64) for histogram in joined]


def route(columns: Sequence[Bins], node: Nodes, feature: NDArray[np.integer], children: NDArray[np.integer]) -> Nodes:
    """Return every row's node in the next level: `children[node, columns[feature[node]][row]]`.

    `children` has shape (nodes, bins of the largest feature). For a node that is not split, the feature is negative and
    all rows go to `children[node, 0]`.
    """
    tested, ranks = np.unique(feature, return_inverse=True)
    ranks, targets = ranks.astype(np.min_scalar_type(len(tested))), children.astype(np.uint16).ravel()
    routed = np.empty(len(node), np.uint16)
    for start in range(0, len(node), BLOCK_ROWS):
        block = slice(start, start + BLOCK_ROWS)
        rank_of_row, bins = ranks.take(node[block]), np.zeros(len(node[block]), np.uint8)
        # Masking whole columns of bytes is faster than gathering from them.
        for rank, index in enumerate(tested.tolist()):
            if index >= 0:
                bins = bins | columns[index][block] * (rank_of_row == rank).view(np.uint8)
        routed[block] = targets.take(_first_cells([node[block]], [len(children)], children.shape[1]) + bins)
    return routed


def _passes(sizes: Sequence[int], levels: Sequence[Level], cells_max: int) -> dict[tuple[int, ...], list[int]]:
    """Return the features of each group of levels that shares passes."""
    users = defaultdict(list)
    for index in sorted(range(len(levels)), key=lambda index: -levels[index].nodes):
        for feature in levels[index].features:
            users[feature].append(index)
    passes = defaultdict(list)
    for feature, indices in users.items():
        for group in _packed(indices, levels, cells_max // sizes[feature]):
            passes[group].append(feature)
    return passes


def _packed(indices: list[int], levels: Sequence[Level], nodes_max: int) -> Iterator[tuple[int, ...]]:
    """Group levels, given in decreasing size, by first fit."""
    while indices:
        group, nodes = indices[:1], levels[indices[0]].nodes
        for index in indices[1:]:
            if nodes * levels[index].nodes <= max(nodes, nodes_max):
                group.append(index)
                nodes *= levels[index].nodes
        yield tuple(group)
        indices = [index for index in indices if index not in group]


def _first_cells(nodes: Sequence[Nodes], shape: Sequence[int], bins: int) -> NDArray[np.unsignedinteger]:
    """Return the flat index of each row's bin 0 in an array of shape (*shape, bins). A narrow type is faster."""
    cells = nodes[0].astype(np.min_scalar_type(max(math.prod(shape) * bins, 256)))
    for node, size in zip(nodes[1:], shape[1:], strict=True):
        if size > 1:
            cells *= size
            cells += node
    cells *= bins
    return cells
