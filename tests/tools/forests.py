"""Seeded random tree models, rows for them, and a naive traversal as an oracle."""

import json
import math

import numpy as np

from node.learning.spec.columns import PART_SIZES
from node.learning.spec.forest import LEAF, Feature, Forest, Tree
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import all_categories, prepare, write_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import Scaling

CITIES = [f"city{index:02}" for index in range(20)]
COLUMNS = [
    {"kind": "numeric", "name": "x"},
    {"kind": "numeric", "name": "z"},
    {"kind": "categorical", "name": "city", "categories": CITIES},
    {"kind": "boolean", "name": "flag"},
    {"kind": "date", "name": "day", "parts": ["month", "weekday"]},
]
LABELS = {
    "binary": "y",
    "two_classes": {"kind": "categorical", "name": "y", "categories": ["no", "yes"]},
    "classes": {"kind": "categorical", "name": "y", "categories": ["a", "b", "c"]},
    "regression": {"kind": "numeric", "name": "y"},
}


def tree_recipe(task="binary", **fields):
    recipe = {"label": LABELS[task], "columns": COLUMNS, "model": {"kind": "trees"}, "seed": 0, **fields}
    return Recipe.model_validate_json(json.dumps(recipe))


def tree_preprocessing(recipe):
    return prepare(recipe, Scaling({column.name: (0.0, 1.0) for column in recipe.numeric}, all_categories(recipe)))


def random_model_file(seed=0, task="binary", *, recipe=None, rounds=5, depth=4):
    """Return a valid model file for `recipe`, by default `tree_recipe(task)`."""
    recipe = recipe or tree_recipe(task)
    forest = random_forest(seed, recipe=recipe, rounds=rounds, depth=depth)
    return write_model(write_preprocessing(tree_preprocessing(recipe)), encode_forest(forest))


def random_forest(seed=0, task="binary", *, recipe=None, rounds=5, depth=4):
    """Return a forest in which each column's last category is too rare to have a bin, and round `rounds` is best."""
    recipe, rng = recipe or tree_recipe(task), np.random.default_rng(seed)
    features = tuple(
        Feature(column.name, part, column.categories[:-1] if column.kind == "categorical" else None)
        for column in recipe.inputs
        for part in getattr(column, "parts", [None])
    )
    outputs = len(recipe.classes) if len(recipe.classes) > 2 else 1
    single = "binary:logistic" if recipe.is_classification else "reg:squarederror"
    flags = {column.name for column in recipe.inputs if column.kind == "boolean"}
    return Forest(
        "multi:softprob" if outputs > 1 else single,
        features,
        tuple(rng.normal(size=outputs).astype(np.float32).tolist()),
        tuple(_random_tree(rng, features, flags, depth) for _ in range(rounds * outputs)),
        tuple(0.7 / (1 + at) for at in range(rounds + 3)),
        tuple(0.3 + 0.4 * abs(at - rounds) / (rounds + 1) for at in range(rounds + 3)),
    )


def _random_tree(rng, features, flags, depth_max):
    depths, nodes, sets = [0], [], {}
    for node, depth in enumerate(depths):
        if depth == depth_max or (depth and rng.random() < 0.2):
            nodes.append((LEAF, LEAF, 0, False, rng.normal(0, 0.3), 0))
            continue
        index = int(rng.integers(len(features)))
        feature, threshold = features[index], 0
        if feature.categories is not None:
            sets[node] = tuple(np.flatnonzero(rng.random(len(feature.categories)) < 0.5).tolist())
        elif feature.part is not None:
            threshold = rng.integers(1, PART_SIZES[feature.part])
        else:
            threshold = 1 if feature.column in flags else round(rng.normal(), 1)
        nodes.append((index, len(depths), threshold, rng.random() < 0.5, rng.normal(0, 0.3), rng.exponential(10)))
        depths += [depth + 1] * 2
    kinds = (np.int32, np.int32, np.float32, np.bool_, np.float32, np.float32)
    arrays = [np.array(values, kind) for values, kind in zip(zip(*nodes, strict=True), kinds, strict=True)]
    cover = rng.integers(5, 100, len(nodes)).astype(np.float32)
    for node, left in reversed(list(enumerate(arrays[1]))):
        if left != LEAF:
            cover[node] = cover[left] + cover[left + 1]
    return Tree(*arrays, cover, sets)


def random_matrix(forest, rows=200, seed=0):
    """Return float32 features with missing values, and with values that equal thresholds."""
    rng = np.random.default_rng(seed)
    columns = []
    for feature in forest.features:
        size = len(feature.categories) if feature.categories else PART_SIZES.get(feature.part)
        columns.append(rng.integers(size, size=rows) if size else rng.normal(size=rows).round(1))
    matrix = np.stack(columns, axis=1).astype(np.float32)
    matrix[rng.random(matrix.shape) < 0.1] = np.nan
    return matrix


def naive_leaf(tree, row):
    node = 0
    while tree.feature[node] != LEAF:
        value = row[tree.feature[node]]
        if math.isnan(value):
            goes_left = tree.default_left[node]
        elif node in tree.right_categories:
            goes_left = int(value) not in tree.right_categories[node]
        else:
            goes_left = value < tree.threshold[node]
        node = int(tree.left[node]) + (0 if goes_left else 1)
    return node


def naive_margins(forest, matrix):
    result = [list(forest.base) for _ in matrix]
    for row, total in zip(matrix, result, strict=True):
        for index, tree in enumerate(forest.trees):
            total[index % len(total)] += float(tree.value[naive_leaf(tree, row)])
    return np.array(result)
