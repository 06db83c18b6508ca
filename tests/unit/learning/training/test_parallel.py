"""Which jobs may be split across ranks."""

import json

import pytest

from node.app.folder.settings import Settings
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.worker.ranks import Ranks

pytestmark = pytest.mark.cpu_only

RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age", "range": [0, 100]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}
OWN_LOOP = "def build_model(config): pass\ndef train(model, batches, config): pass\n"


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"privacy": {"epsilon": 4, "max_grad_norm": 1, "rounds": 3}}, "differential privacy"),
        ({"model": {"kind": "program", "source": OWN_LOOP}}, "its own training loop"),
    ],
)
def test_a_job_that_cannot_be_split_says_so_at_approval(changes, reason, monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, ".")
    recipe = JobSpec.parse(json.dumps({**RECIPE, **changes}).encode()).recipe

    (note,) = Ranks(2).describe(recipe)

    assert note.startswith("this job trains in one process despite workers = 2")
    assert reason in note
    assert Ranks(1).describe(recipe) == []


def test_a_built_in_model_that_is_split_says_so_at_approval():
    assert Ranks(2).describe(JobSpec.parse(json.dumps(RECIPE).encode()).recipe) == [
        "each batch is split across 2 workers"
    ]


def test_the_dask_engine_needs_a_cluster():
    with pytest.raises(ValueError, match="needs `scheduler` or `cluster`"):
        Settings.model_validate({"org": "ada", "listen": "127.0.0.1:1", "learning": {"engine": "dask"}})
