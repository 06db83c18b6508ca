"""A table that is too large to encode at once trains exactly like one that isn't."""

import json

import numpy as np
import pytest

from node.base.types import OrgId
from node.learning.data import features as features_module
from node.learning.data.features import BLOCK_ROWS, LazyFeatures, statistics_of, training_data
from node.learning.data.rows import Rows
from node.learning.spec.job import JobSpec
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.local import train_rounds

ROWS = BLOCK_ROWS + 500
RECIPE = {
    "label": {"kind": "categorical", "name": "y", "categories": ["a", "b", "rare"]},
    "columns": [
        {"kind": "numeric", "name": "x", "range": [-4, 4]},
        {"kind": "categorical", "name": "town", "categories": ["usual", "four", "five"]},
    ],
    "model": {"kind": "mlp", "hidden": [4]},
    "training": {"epochs": 1, "batch_rows": 300, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}
BINNED = {"model": {"kind": "mlp", "hidden": [4], "bins": 64}}
PRIVATE = {"privacy": {"epsilon": 4.0, "rounds": 1}}


@pytest.mark.parametrize("extra", [{}, BINNED, PRIVATE], ids=["plain", "binned", "private"])
def test_lazy_features_give_the_same_suppression_and_parameters(monkeypatch, extra):
    recipe = JobSpec.parse(json.dumps(RECIPE | extra).encode()).recipe
    towns, labels = np.zeros(ROWS, np.int32), np.arange(ROWS) % 2.0
    # Both rare towns span two blocks. One row of the first is dropped with the rare class, which leaves four.
    towns[[0, 1, 2, -1, -2]], towns[[3, 4, -3, -4, -5]], labels[0] = 1, 2, 2
    rows = Rows(ROWS, {"x": np.random.default_rng(0).normal(size=ROWS)}, {"town": towns}, labels, ())
    scaling = combine(recipe, {OrgId("alone"): statistics_of(recipe, rows)})
    preprocessing, initial = prepare_from(recipe, scaling, b"")
    matrix, labels, _ = training_data(preprocessing, rows)

    monkeypatch.setattr(features_module, "MATRIX_BYTES_MAX", 0)
    lazy, lazy_labels, _ = training_data(preprocessing, rows)

    assert isinstance(lazy, LazyFeatures)
    assert np.array_equal(lazy[:], matrix)
    assert matrix[:, -3:-1].sum(axis=0).tolist() == ([5, 5] if extra is PRIVATE else [0, 5])
    assert list(train_rounds(preprocessing, initial, lazy, lazy_labels, 1, add_noise=False)) == list(
        train_rounds(preprocessing, initial, matrix, labels, 1, add_noise=False)
    )
