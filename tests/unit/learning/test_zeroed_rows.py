"""In a private job, excluded rows count as rows without a label do."""

import json

import numpy as np
import pytest

from node.learning.data.codes import suspected_codes
from node.learning.data.examples import read_rows
from node.learning.data.features import training_data
from node.learning.data.persons import person_indices, published_count, with_persons, with_unlabelled
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.training.model import train
from tests.unit.learning.training import test_private_persons as private

pytestmark = pytest.mark.tier("ci")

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


@pytest.mark.parametrize("changes", [{}, private.loading_program()], ids=["columns", "load_data"])
def test_an_excluded_person_contributes_zero(tmp_path, monkeypatch, changes):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    table = private.visits()
    table[:, 3] = 1
    is_excluded = table[:, 0] == 0
    path, read_as = private.write(tmp_path / "rows.csv", table[~is_excluded]), [f"zeroed={is_excluded.sum()},1"]
    preprocessing, base = private.prepared(**changes)
    recipe = preprocessing.recipe

    rows = with_persons(recipe, read_rows(recipe, path, labelled=True, read_as=read_as), path)
    padded = with_unlabelled(recipe, rows)
    options = {"training_round": 1, "stream": "a", "progress": print, "add_noise": False}
    new, _ = train(
        preprocessing, base, *training_data(preprocessing, padded), persons=person_indices(padded), **options
    )

    shapes = {tensor.name: tensor.shape for tensor in preprocessing.layout}
    start, has_weights = np.frombuffer(base, "<f4"), recipe.weight is not None
    expected = private.in_plain_pytorch(shapes, start, table[~is_excluded], clips_rows=has_weights)
    np.testing.assert_allclose(np.frombuffer(new, "<f4"), expected, atol=2e-6)
    assert (published_count(rows), suspected_codes(recipe, rows)) == (private.PERSONS, [])
