"""A program's `load_data` runs once for a job, from the approval to the last round."""

import json

import pytest

from node.base.types import Digest, OrgId
from node.learning.spec.modelfile import start_of
from node.learning.worker.learner import ProcessLearner

pytestmark = pytest.mark.tier("release")

JOB = Digest(bytes(32))
ORG = OrgId("a")
SOURCE = """
import os
import numpy as np
from torch import nn

def build_model(config):
    return nn.Linear(1, 1)

def load_data(path, config):
    if os.environ.get("LOADED") == open(path).read():
        raise RuntimeError("the same data was loaded twice")
    os.environ["LOADED"] = open(path).read()
    count = int(os.environ["LOADED"])
    return np.arange(count, dtype=np.float32)[:, None] / count, np.arange(count) % 2
"""
RECIPE = {
    "label": "ill",
    "columns": [],
    "seed": 0,
    "model": {"kind": "program", "source": SOURCE},
    "training": {"epochs": 1, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
}


async def test_the_rows_of_the_approval_serve_every_round(tmp_path):
    data = tmp_path / "rows.txt"
    data.write_text("40")
    learner = ProcessLearner(ORG, unconfined=True)
    try:
        start = await learner.start(JOB, json.dumps(RECIPE).encode())
        recipe = json.dumps(RECIPE | {"start": start_of(start).model_dump()}).encode()
        approved = await learner.statistics(JOB, recipe, data)
        assert await learner.statistics(JOB, recipe, data) == approved
        plan = await learner.prepare(JOB, recipe, {ORG: approved.blob}, start)
        for number in (1, 2):
            await learner.load(JOB, plan.preprocessing, data)
            trained = await learner.train(JOB, plan.preprocessing, data, number, plan.initial, lambda _line: None)
        assert trained.parameters != plan.initial

        data.write_text("400")
        assert (await learner.statistics(JOB, recipe, data)).rows == 400
    finally:
        await learner.close_all()
