"""Synthetic tables for growing trees in one process."""

from dataclasses import dataclass, replace

import numpy as np

from node.learning.data.rows import MISSING, Rows
from node.learning.spec.forest import Forest
from node.learning.spec.preprocessing import Preprocessing
from node.learning.trees.boosting import Boosting
from node.learning.trees.local import train_locally
from node.learning.trees.matrix import matrix_of
from node.learning.trees.prediction import margins
from node.learning.trees.site import Site
from node.learning.trees.state import decode_state
from node.learning.trees.table import table_of
from tests.tools.forests import tree_preprocessing, tree_recipe

TASKS = ("regression", "binary", "multi")
LABELS = {
    "regression": {"kind": "numeric", "name": "y"},
    "binary": "y",
    "multi": {"kind": "categorical", "name": "y", "categories": ["a", "b", "c"]},
}
SMALL = {"n_estimators": 4, "max_depth": 3, "max_bin": 16}
WAVY_CONSTRAINTS = {"up": 1, "down": -1}


@dataclass(frozen=True)
class Problem:
    preprocessing: Preprocessing
    rows: Rows
    held_out: np.ndarray

    def tables(self, owners=None):
        """One table for each distinct value in `owners`, which has a value for each row."""
        owners = np.zeros(self.rows.count) if owners is None else owners
        return [self._table(owners == owner) for owner in np.unique(owners)]

    def _table(self, own):
        training, held_out = (self.rows.part(np.flatnonzero(own & side)) for side in (~self.held_out, self.held_out))
        return table_of(self.preprocessing.recipe, training, held_out if held_out.count else None)

    def train(self, owners=None, start=None):
        return train_locally(self.preprocessing, self.tables(owners), start)

    def transcript(self, start=None):
        """Every state with the words that follow it, and the forest."""
        boosting, site = Boosting(self.preprocessing, start), Site(self.preprocessing, self.tables()[0])
        steps, state = [], boosting.initial()
        while not isinstance(state, Forest):
            steps.append((state, site.contribute(state)))
            state = boosting.advance(*steps[-1])
        return steps, state

    def matrix(self, forest):
        return matrix_of(self.preprocessing.recipe, forest.features, self.rows)

    def margins(self, forest):
        return margins(forest, self.matrix(forest))

    def with_bins(self):
        """The forest, and every row's bin of each feature, counted from 0, with NaN for missing values."""
        steps, forest = self.transcript()
        bins = self.matrix(forest).astype(np.float64)
        for column, edges, feature in zip(bins.T, decode_state(steps[-1][0]).edges, forest.features, strict=True):
            if feature.categories is None:
                column[:] = np.where(np.isnan(column), np.nan, np.searchsorted(edges, column, "right"))
        return forest, bins

    def with_labels(self, labels):
        return replace(self, rows=replace(self.rows, labels=np.asarray(labels, np.float64)))


def problem_of(task, columns, labels, *, weights=None, held_out=None, seed=0, **settings):
    """Float columns are numeric. Integer columns are categorical, with negative values for missing ones."""
    codes = {name: np.where(own < 0, MISSING, own) for name, own in columns.items() if own.dtype.kind == "i"}
    numeric = {name: own.astype(np.float64) for name, own in columns.items() if name not in codes}
    declared = [
        {"kind": "categorical", "name": name, "categories": [f"c{at}" for at in range(codes[name].max() + 1)]}
        if name in codes
        else {"kind": "numeric", "name": name}
        for name in columns
    ]
    recipe = tree_recipe(
        label=LABELS[task],
        columns=declared,
        model={"kind": "trees", **settings},
        seed=seed,
        held_out=held_out is not None,
        weight=None if weights is None else "w",
    )
    rows = Rows(len(labels), numeric, codes, np.asarray(labels, np.float64), (), weights=weights)
    return Problem(tree_preprocessing(recipe), rows, np.zeros(len(labels), bool) if held_out is None else held_out)


def mixed_problem(task, *, count=600, weighted=False, holds_out=False, categorical=True, **settings):
    """Numbers, ties, categories and missing values. The rows are the same with every NumPy version and CPU."""
    first, second, third, fourth, noise, gaps, weights = uniform(7, count)
    columns = {"a": first, "b": np.where(gaps < 0.2, np.nan, second * 1000), "n": np.floor(third * 6)}
    group = np.where(gaps > 0.9, -1, (fourth * 5).astype(np.int64))
    signal = 2 * first * third + np.where(gaps < 0.2, 0.8, second) + group % 2 + noise
    labels = {"regression": 10 * signal, "binary": signal > 2.2, "multi": np.digitize(signal, [1.8, 2.6])}[task]
    return problem_of(
        task,
        columns | {"g": group} if categorical else columns,
        labels,
        weights=np.where(weights < 0.05, 0, 7 * weights) if weighted else None,
        held_out=np.arange(count) % 5 == 0 if holds_out else None,
        **SMALL | settings,
    )


def wavy_problem(task, *, count=1500, categorical=True, **settings):
    """A label that follows `WAVY_CONSTRAINTS` only roughly, with interactions and informative missing values."""
    up, down, other, group, noise, first_gaps, second_gaps = uniform(7, count)
    signal = 2 * up + np.sin(12 * up) * 2 * other - 2 * down + np.cos(9 * down) + (group < 0.4) * up + noise
    signal += 1.5 * (first_gaps < 0.15) * np.sign(other - 0.5) + (second_gaps < 0.15)
    columns = {"up": np.where(first_gaps < 0.15, np.nan, up), "down": np.where(second_gaps < 0.15, np.nan, down)}
    columns |= {"other": other, **({"g": (group * 5).astype(np.int64)} if categorical else {})}
    return problem_of(task, columns, signal if task == "regression" else signal > 1, **SMALL | settings)


def steps_of(predict, matrix, column):
    """How the predictions for some rows change as one column rises, from far below its values to far above."""
    values = np.r_[-1e29, np.linspace(0, 1, 70), 1e29]
    swept = np.repeat(matrix[:150], len(values), axis=0)
    swept[:, column] = np.resize(values, len(swept))
    return np.diff(predict(swept).reshape(-1, len(values)))


def uniform(*shape):
    return np.random.RandomState(0).random_sample(shape)
