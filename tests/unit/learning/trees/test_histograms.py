"""Histograms and routing, against naive integer implementations."""

import numpy as np
import pytest

from node.learning.trees.histograms import BLOCK_ROWS, Level, level_histograms, route

SIZES = [2, 256, 17, 1030, 1, 256, 5]


def random_columns(random, rows):
    return [random.integers(0, size, rows).astype(np.min_scalar_type(size - 1)) for size in SIZES]


@pytest.mark.parametrize("training", [0, 1, 300, 20_000])
def test_histograms_are_exact_however_the_levels_share_passes(training):
    random = np.random.default_rng(training)
    columns = random_columns(random, training + 10)
    gradients, hessians = random.integers(-(2**36), 2**36, training), random.integers(0, 2**36, training)
    levels = [
        Level(random.permutation(len(SIZES))[:5].tolist(), random.integers(0, nodes, training + 10, np.uint16), nodes)
        for nodes in (1, 2, 3, 8, 1, 8, 70)
    ]

    histograms = level_histograms(columns, SIZES, levels, gradients + 1j * hessians)

    for level, histogram in zip(levels, histograms, strict=True):
        expected = [np.zeros((2, level.nodes, SIZES[feature]), np.int64) for feature in level.features]
        for feature, sums in zip(level.features, expected, strict=True):
            np.add.at(sums[0], (level.node[:training], columns[feature][:training]), gradients)
            np.add.at(sums[1], (level.node[:training], columns[feature][:training]), hessians)
        np.testing.assert_array_equal(histogram, np.concatenate(expected, axis=2), strict=True)


@pytest.mark.parametrize(("bin_", "node"), [(2, 0), (0, 1)])
def test_an_index_outside_the_histogram_never_reaches_scipy(bin_, node):
    level = Level([0], np.array([node], np.uint16), 1)

    with pytest.raises(AssertionError, match="are within"):
        level_histograms([np.array([bin_], np.uint8)], [2], [level], np.ones(1, np.complex128))


@pytest.mark.parametrize(("rows", "nodes"), [(0, 1), (50, 1), (BLOCK_ROWS + 7, 512)])
def test_rows_follow_their_bin_of_their_nodes_feature(rows, nodes):
    random = np.random.default_rng(0)
    columns, node = random_columns(random, rows), random.integers(0, nodes, rows, np.uint16)
    feature, children = random.integers(-1, len(SIZES), nodes), random.integers(0, 2 * nodes, (nodes, max(SIZES)))
    bins = np.stack([*columns, np.zeros(rows, np.uint8)])[feature[node], np.arange(rows)]

    np.testing.assert_array_equal(route(columns, node, feature, children), children[node, bins])
