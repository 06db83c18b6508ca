"""Tree models with awkward names and shapes, and untidy raw rows for them."""

import csv
import dataclasses
import random

import numpy as np

from node.learning.spec.forest import LEAF, Tree
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import write_preprocessing
from tests.tools.forests import random_forest, tree_preprocessing, tree_recipe

COLUMNS = [
    {"kind": "numeric", "name": "dose [mg] <5", "missing": ["?"]},
    {"kind": "numeric", "name": 'Größe "\\u00e9"', "missing": [-99.9]},
    {"kind": "categorical", "name": "city", "categories": ["Zug", "Köln", "東京", "K%C3%B6ln", "Bern", "Rare"]},
    {"kind": "categorical", "name": "zip", "categories": ["12", "3", "7", "100"], "missing": ["99"]},
    {"kind": "categorical", "name": "constant", "categories": ["rare"]},
    {"kind": "boolean", "name": "flag"},
    {"kind": "date", "name": "day", "parts": ["month", "weekday", "hour"]},
    {"kind": "numeric", "name": "day_hour"},
]
"""`random_forest` gives the last category of each column no bin."""
SHAPES = ["deep", "stumps", "leaves", "empty", "all_left"]


def forest_file(task, shape="deep", *, columns=COLUMNS, seed=0, **changes):
    """Return a random forest of one of the `SHAPES`, and its model file."""
    recipe = tree_recipe(task, columns=columns)
    rounds, depth = {"stumps": (30, 1), "leaves": (2, 0), "empty": (0, 1)}.get(shape, (19, 4))
    forest = dataclasses.replace(random_forest(seed, recipe=recipe, rounds=rounds, depth=depth), **changes)
    if shape == "all_left":
        trees = [dataclasses.replace(t, right_categories=dict.fromkeys(t.right_categories, ())) for t in forest.trees]
        forest = dataclasses.replace(forest, trees=tuple(trees))
    return forest, write_model(write_preprocessing(tree_preprocessing(recipe)), encode_forest(forest))


def stump(threshold):
    """Return a tree that adds -1 if the first feature is less than `threshold`, and otherwise 1."""
    integers = (np.array([first, LEAF, LEAF], np.int32) for first in (0, 1))
    thresholds, *rest = np.array([[threshold, 0, 0], [0, -1, 1], [1, 0, 0], [2, 1, 1]], np.float32)
    return Tree(*integers, thresholds, np.zeros(3, np.bool_), *rest, {})


def raw_rows(count=200, seed=0):
    """Return rows of text for `COLUMNS`, in another column order. Their numbers often equal a threshold."""
    rng = random.Random(seed)

    def number(*markers):
        return rng.choice(["", *markers]) if rng.random() < 0.2 else f"{rng.gauss(0, 1):.1f}"

    def time():
        return f"20{rng.randrange(10, 30)}-{rng.randint(1, 12):02}-{rng.randint(1, 28):02} {rng.randrange(24):02}:30"

    return [
        {
            "day_hour": number(),
            "day": time() if rng.random() < 0.9 else "",
            "flag": rng.choice(["true", "false", "1", "0", ""]),
            "constant": rng.choice(["rare", ""]),
            "zip": rng.choice(["12", "3", "3.0", "7", "100", "99", "5", ""]),
            "city": rng.choice([*COLUMNS[2]["categories"], " KÖLN", "bern", "Unseen", "NULL", ""]),
            COLUMNS[1]["name"]: number("-99.9"),
            COLUMNS[0]["name"]: number("?"),
        }
        for _ in range(count)
    ]


def write_rows(folder, rows):
    with (folder / "rows.csv").open("w", newline="", encoding="utf-8") as file:
        writer = csv.DictWriter(file, rows[0])
        writer.writeheader()
        writer.writerows(rows)
    return folder / "rows.csv"
