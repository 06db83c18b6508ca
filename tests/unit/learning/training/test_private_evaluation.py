"""In a private job, no held-out row can make a round fail."""

import json

import numpy as np
import pytest

from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import prepare, write_preprocessing
from node.learning.spec.statistics import combine
from node.learning.worker.messages import TrainReply, read_reply
from node.learning.worker.process import Worker


@pytest.mark.parametrize(("weight", "is_evaluated"), [(1, True), (3e38, False)])
def test_a_base_model_that_overflows_on_held_out_rows_still_gets_a_valid_reply(tmp_path, weight, is_evaluated):
    content = {
        "label": {"kind": "numeric", "name": "y", "range": [0, 50]},
        "columns": [{"kind": "numeric", "name": "x", "range": [0, 50], "indicate_missing": False}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": 50, "optimiser": "sgd", "learning_rate": 1},
        "privacy": {"epsilon": 4, "rounds": 2},
        "held_out": True,
        "seed": 0,
    }
    recipe, data, replies = JobSpec.parse(json.dumps(content).encode()).recipe, tmp_path / "rows.csv", []
    data.write_text("x,y\n" + "".join(f"50,{row}\n" for row in range(50)))
    parts = [write_preprocessing(prepare(recipe, combine(recipe, {}))), np.array([0, weight], "<f4").tobytes()]

    worker = Worker(lambda header, body: replies.append(header | {"parts": [len(part) for part in body]}))
    worker.serve({"do": "train", "data": str(data), "training_round": 1, "org": "a"}, parts)

    reply = read_reply(json.dumps(replies[-1]).encode(), 8, TrainReply)
    assert (reply.metrics is not None) == is_evaluated
