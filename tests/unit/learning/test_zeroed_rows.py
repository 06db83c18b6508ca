"""In a private job, excluded rows count as rows without a label do."""

import json

import numpy as np
import pytest

from node.learning.data.examples import read_rows
from node.learning.data.persons import person_indices, published_count, with_persons, with_unlabelled
from node.learning.spec.job import JobSpec

RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age", "range": [18, 110]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}


@pytest.mark.parametrize(("unit", "count"), [({}, 25), ({"unit": "id"}, 12)])
def test_excluded_rows_are_counted_with_weight_0(tmp_path, unit, count):
    privacy = {"epsilon": 4, "delta": 1e-5, "rounds": 2} | unit
    recipe = JobSpec.parse(json.dumps(RECIPE | {"privacy": privacy}).encode()).recipe
    (path := tmp_path / "rows.csv").write_text(
        "id,age,ill\n" + "".join(f"{at // 2},{30 + at},{at % 2}\n" for at in range(20))
    )

    rows = with_persons(recipe, read_rows(recipe, path, labelled=True, read_as=["zeroed=5,2"]), path)
    padded = with_unlabelled(recipe, rows)

    assert published_count(rows) == count
    assert padded.weights.tolist() == [1] * 20 + [0] * 5
    assert (len(np.unique(person_indices(padded))) if unit else padded.count) == count
