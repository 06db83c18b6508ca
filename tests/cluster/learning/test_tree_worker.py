"""A tree job's worker starts faster and needs less memory than the others, because it doesn't import torch."""

import json
import sys
from contextlib import AsyncExitStack

import numpy as np
import pytest

from node.base.types import Digest, OrgId
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.trees.boosting import Boosting
from node.learning.worker.learner import ProcessLearner
from tests.tools.tree_jobs import HEADER, tree_recipe, tree_rows

pytestmark = pytest.mark.real_exec

JOB = Digest(bytes(32))
ORG = OrgId("a")
WORKER_WITHOUT_TORCH = """
import os, sys

def exit_on_torch(event, arguments):
    if event == "import" and arguments[0].partition(".")[0] == "torch":
        print("imported torch", file=sys.stderr, flush=True)
        os._exit(1)

sys.addaudithook(exit_on_torch)
from node.learning.worker.process import main
main()
"""


async def test_a_worker_serves_a_whole_tree_job_without_importing_torch(tmp_path):
    data = tmp_path / "rows.csv"
    data.write_text(HEADER + tree_rows(0))
    recipe = json.dumps(tree_recipe(held_out=True, n_estimators=2)).encode()
    learner = ProcessLearner(ORG, workers=2, command=[sys.executable, "-c", WORKER_WITHOUT_TORCH])

    async with AsyncExitStack() as stack:
        stack.push_async_callback(learner.close_all)
        approved = await learner.review(JOB, recipe, data, ())
        preprocessing = (await learner.prepare(JOB, recipe, {ORG: approved.blob})).preprocessing
        await learner.load(JOB, preprocessing, data)
        boosting = Boosting(read_preprocessing(preprocessing), None)
        state = boosting.initial()
        while isinstance(state, bytes):
            contribution = await learner.contribute(JOB, preprocessing, data, state, evaluates=True)
            state = boosting.advance(state, np.frombuffer(contribution.words, "<i4"))
        evaluation = await learner.evaluate(JOB, preprocessing, data, encode_forest(state))
        scores = await learner.scores(JOB, write_model(preprocessing, encode_forest(state)), data, None)

    assert evaluation.auc > 0.8
    assert len(scores.predictions) == 8 * 200
