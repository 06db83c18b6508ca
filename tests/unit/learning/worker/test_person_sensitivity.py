"""How far one person can move the update that the training process returns to the daemon."""

import json
import sys

import numpy as np
import pytest

from node.base.types import ZERO_DIGEST
from node.core.averaging.fedavg import flat
from node.learning.worker.learner import ProcessLearner

pytestmark = pytest.mark.tier("ci")

NORM, PERSONS, VISITS, EXTREME_ROWS = 0.5, 60, 3, 500
RECIPE = {
    "label": "ill",
    "weight": "weight",
    "columns": [{"kind": "numeric", "name": "age", "range": [20, 100]}],
    "model": {"kind": "mlp", "hidden": [8]},
    "training": {"epochs": 1, "batch_rows": 64, "optimiser": "sgd", "learning_rate": 1},
    "seed": 0,
}
WORKER_WITH_FIXED_NOISE = """
import numpy as np, torch
from node.learning.training import private
from node.learning.worker.process import main
private.gaussian_noise = lambda count: torch.from_numpy(np.random.default_rng(0).standard_normal(count))
main()
"""


def write_rows(path, extreme_rows):
    """The extra person's rows are scattered through the file, and its id is written in three ways."""
    ordinary = [f"{row % PERSONS},{25 + row % 70},1,{int(row % 70 > 30)}" for row in range(PERSONS * VISITS)]
    extreme = [f"{('777', '777.0', ' 777')[row % 3]},1e29,1e30,0" for row in range(extreme_rows)]
    lines = np.random.default_rng(0).permutation([*ordinary, *extreme])
    path.write_text("\n".join(["patient_id,age,weight,ill", *lines]) + "\n")
    return path


async def published(learner, path, unit):
    """Return the member's published count, and the noisy sum that anyone can compute from it and the update."""
    privacy = {"epsilon": 4, "max_grad_norm": NORM, "rounds": 1, "unit": unit}
    recipe = json.dumps(RECIPE | {"privacy": privacy}).encode()
    statistics = await learner.statistics(ZERO_DIGEST, recipe, path)
    model = await learner.prepare(ZERO_DIGEST, recipe, {"ada": statistics.blob})
    trained = await learner.train(ZERO_DIGEST, model.preprocessing, path, 1, model.initial, print)
    return statistics.rows, statistics.rows * (flat(trained.parameters) - flat(model.initial))


async def test_a_person_with_500_extreme_rows_moves_the_update_by_at_most_the_clipping_norm(tmp_path):
    paths = write_rows(tmp_path / "without.csv", 0), write_rows(tmp_path / "with.csv", EXTREME_ROWS)
    learner = ProcessLearner("ada", command=(sys.executable, "-c", WORKER_WITH_FIXED_NOISE))
    try:
        by_person = [await published(learner, path, "patient_id") for path in paths]
        by_row = [await published(learner, path, None) for path in paths]
    finally:
        await learner.close_all()

    assert [count for count, _ in by_person] == [PERSONS, PERSONS + 1]
    assert np.linalg.norm(by_person[1][1] - by_person[0][1]) == pytest.approx(NORM, rel=1e-4)
    assert np.linalg.norm(by_row[1][1] - by_row[0][1]) == pytest.approx(EXTREME_ROWS * NORM, rel=1e-3)
