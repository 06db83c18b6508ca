"""Applies a forest to parsed rows, with results in the same shapes as other models'."""

from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.learning.data.anchors import anchors_of, offsets_of
from node.learning.data.rows import Rows
from node.learning.spec.forest import Forest
from node.learning.spec.recipe import Recipe
from node.learning.trees.matrix import matrix_of
from node.learning.trees.prediction import margins, predictions

BLOCK_CELLS: Final = 1 << 22
"""How many feature values to encode at once."""


def forest_outputs(recipe: Recipe, forest: Forest, rows: Rows) -> NDArray[np.float64]:
    """Return each row's probability of label 1, its class probabilities, or its regression value.

    A forecast that corrects a naive rule gives the change, which is not `restored` yet.
    """
    outputs, step = np.empty((rows.count, len(forest.base))), BLOCK_CELLS // len(forest.features)
    for start in range(0, rows.count, step):
        block = rows.part(np.arange(start, min(start + step, rows.count)))
        outputs[start : start + step] = predictions(forest, margins(forest, matrix_of(recipe, forest.features, block)))
    if recipe.naive is None and (anchors := anchors_of(recipe, rows)) is not None:
        outputs[:, 0] += offsets_of(anchors, forest.base[0])
    if not recipe.classes:
        return outputs[:, 0]
    return np.hstack([1 - outputs, outputs]) if len(forest.base) == 1 else outputs
