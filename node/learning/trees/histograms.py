"""The loops over all rows: the histograms of one level of a tree, and routing rows to the next level."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

Bins = NDArray[np.uint8] | NDArray[np.uint16]
"""One feature's bin of every row."""
Nodes = NDArray[np.uint16]
"""Every row's node, numbered within its level."""
Pairs = NDArray[np.complex128]
"""Every training row's gradient (real part) and Hessian (imaginary part), as whole numbers."""


def pairs_of(gradients: NDArray[np.generic], hessians: NDArray[np.generic] | float) -> Pairs:
    """Pair whole gradients and Hessians. Sums are exact if the magnitudes of each add up to less than 2^53."""
    pairs = np.empty(len(gradients), np.complex128)
    pairs.real, pairs.imag = gradients, hessians
    return pairs


def histograms(
    columns: Sequence[Bins], sizes: Sequence[int], node: Nodes, nodes: int, pairs: Pairs
) -> NDArray[np.int64]:
    """Return the sums of gradients and of Hessians, of shape (2, nodes, sum(sizes)).

    Only the first `len(pairs)` rows count. Feature `i` has `sizes[i]` bins, which follow those of the previous one.
    """
    sums = []
    for column, size in zip(columns, sizes, strict=True):
        out = np.zeros(nodes * size, np.complex128)
        np.add.at(out, node[: len(pairs)].astype(np.intp) * size + column[: len(pairs)], pairs)
        sums.append(out.reshape(nodes, size))
    joined = np.concatenate(sums, axis=1)
    return np.stack([joined.real, joined.imag]).astype(np.int64)


def route(columns: Sequence[Bins], node: Nodes, feature: NDArray[np.integer], children: NDArray[np.integer]) -> Nodes:
    """Return every row's node in the next level: `children[node, columns[feature[node]][row]]`.

    `children` has shape (nodes, bins of the largest feature). For a node that is not split, the feature is negative and
    all rows go to `children[node, 0]`.
    """
    bins = np.zeros(len(node), np.uint16)
    for index in np.unique(feature[feature >= 0]):
        np.copyto(bins, columns[index], where=(feature == index)[node])
    return children.astype(np.uint16)[node, bins]
