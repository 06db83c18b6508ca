"""Predictions and importances of forests, against naive implementations."""

import numpy as np
import pytest

from node.learning.spec.modelfile import open_forest
from node.learning.trees.importance import importances
from node.learning.trees.prediction import BLOCK_ROWS, depth_of, leaves_of, margins, predictions
from tests.tools.forests import LABELS, naive_leaf, naive_margins, random_forest, random_matrix, random_model_file


@pytest.mark.parametrize("task", LABELS)
def test_margins_of_a_model_file_equal_a_naive_traversal(task):
    original = random_forest(1, task, rounds=20)
    _, forest = open_forest(random_model_file(1, task, rounds=20))
    matrix = random_matrix(forest, 60)
    matrix[:2, 0] = np.inf, -np.inf

    assert np.array_equal(margins(forest, matrix), naive_margins(original, matrix))
    few = [margins(forest, rows) for rows in np.split(matrix, 30)]
    assert np.array_equal(np.concatenate(few), naive_margins(original, matrix))
    assert leaves_of(forest.trees[0], matrix).tolist() == [naive_leaf(original.trees[0], row) for row in matrix]


def test_margins_do_not_depend_on_blocks_or_memory_order():
    forest = random_forest(2, "classes")
    matrix = random_matrix(forest, 100)
    repeats = BLOCK_ROWS // 100 + 2

    result = margins(forest, np.asfortranarray(np.tile(matrix, (repeats, 1))))

    assert np.array_equal(result, np.tile(naive_margins(forest, matrix), (repeats, 1)))
    assert margins(forest, matrix[:0]).shape == (0, 3)


@pytest.mark.parametrize(("rounds", "depth"), [(0, 3), (2, 0), (2, 10)])
def test_extreme_shapes(rounds, depth):
    _, forest = open_forest(random_model_file(3, rounds=rounds, depth=depth))
    matrix = random_matrix(forest, 50)

    assert np.array_equal(margins(forest, matrix), naive_margins(forest, matrix))
    assert [depth_of(tree) for tree in forest.trees] == [depth] * rounds
    assert sum(item.share for item in importances(forest)) == pytest.approx(1 if rounds and depth else 0)


def test_probabilities_do_not_overflow():
    binary = predictions(random_forest(task="binary"), np.array([[-1e30], [np.log(3)], [1e30]]))
    classes = predictions(random_forest(task="classes"), np.array([[1e30, 0, -1e30], np.log([1, 2, 5])]))

    np.testing.assert_allclose(binary, [[0], [0.75], [1]])
    np.testing.assert_allclose(classes, [[1, 0, 0], [0.125, 0.25, 0.625]])


def test_importances_total_the_splits_of_each_feature():
    forest = random_forest(4)
    nodes = [node for tree in forest.trees for node in zip(tree.feature, tree.gain, tree.cover, strict=True)]

    result = importances(forest)

    assert [item.gain for item in result] == sorted((item.gain for item in result), reverse=True)
    for index, feature in enumerate(forest.features):
        (item,) = (item for item in result if item.feature == feature.name)
        own = np.array([node[1:] for node in nodes if node[0] == index], np.float64)
        assert (item.splits, item.gain, item.cover) == pytest.approx((len(own), *own.sum(axis=0)))
